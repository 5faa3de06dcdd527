# A Spring Boot application with Spring Security. Two operators each run:
#
#   tidemark application register payments --label Payments --role approver --reason "new application" \
#       --issuer https://login.example.com --url https://payments.example.com/ \
#       --redirect-uri https://payments.example.com/login/oauth2/code/tidemark \
#       --post-logout-uri https://payments.example.com/logged-out \
#       --backchannel-logout-uri https://payments.example.com/logout/connect/back-channel/tidemark
#
# Then, in this folder, with the printed secret:
#
#   mvn package
#   CLIENT_SECRET=… java -jar target/payments.jar

server:
  address: 0.0.0.0
  port: 443
  ssl:
    certificate: /etc/ssl/payments.pem
    certificate-private-key: /etc/ssl/payments.key
  servlet.session:
    timeout: 15m
    tracking-modes: cookie

spring.security.oauth2.client:
  provider.tidemark:
    issuer-uri: https://login.example.com
    user-name-attribute: sub
  # Spring Security 7 uses PKCE by default.
  registration.tidemark:
    client-id: payments
    client-secret: ${CLIENT_SECRET}
    scope: openid, profile
