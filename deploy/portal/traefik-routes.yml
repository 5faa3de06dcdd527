# The portal on port 443 and a protected application on port 8443, for the entry points of
# traefik.yml. Both need the same host name, because browsers send the login cookie to no other.

tls:
  certificates:
    - certFile: /etc/tidemark/login.pem
      keyFile: /etc/tidemark/login.key

http:
  routers:
    portal:
      entryPoints: [portal]
      rule: Host(`login.example.com`) && !PathPrefix(`/forward-auth/`)
      tls: {}
      middlewares: [portal-down]
      service: portal
    application:
      entryPoints: [application]
      rule: Host(`login.example.com`)
      tls: {}
      middlewares: [check, clean-up]
      service: application
    check:
      entryPoints: [check]
      rule: PathPrefix(`/forward-auth/`)
      middlewares: [portal-down]
      service: check

  middlewares:
    check:
      forwardAuth:
        address: http://127.0.0.1:8399/forward-auth/reports?redirect
        trustForwardHeader: false
        maxResponseBodySize: 2097152
        authRequestHeaders: [Cookie, Accept, Accept-Language, Sec-Fetch-Mode, Sec-WebSocket-Version, X-Requested-With]
        # Removes these from the request, and then copies the portal's. Its Cookie holds only the
        # application's cookies. The last pattern removes names such as X_Tidemark_User, which
        # CGI-style servers confuse with X-Tidemark-User.
        authResponseHeadersRegex: "(?i)^cookie$|^x-tidemark-|[^a-z0-9-]"
    clean-up:
      headers:
        customRequestHeaders:
          X-Tidemark-Cookie: ""
          X-Original-URL: ""
          Forwarded: ""
    portal-down:
      errors:
        status: ["502", "504"]
        statusRewrites:
          "502": 503
          "504": 503
        service: outage-page
        query: /unavailable.html

  services:
    portal:
      loadBalancer:
        serversTransport: portal
        servers:
          - url: http://127.0.0.1:8400
    check:
      loadBalancer:
        serversTransport: check
        servers:
          - url: http://127.0.0.1:8400
    # Only Traefik may be able to reach this address.
    application:
      loadBalancer:
        servers:
          - url: http://127.0.0.1:3000
    # Traefik serves no files. While the portal itself is down, people get a 503 in plain text,
    # unless a web server at this address has the page that this command saves:
    #   curl -o unavailable.html http://127.0.0.1:8400/unavailable
    outage-page:
      loadBalancer:
        serversTransport: check
        servers: [] # [{ url: "http://127.0.0.1:8398" }]

  serversTransports:
    portal:
      forwardingTimeouts:
        dialTimeout: 1s
        idleConnTimeout: 20s
    # The portal responds within 2.7 s, even in an outage.
    check:
      forwardingTimeouts:
        dialTimeout: 1s
        idleConnTimeout: 20s
        responseHeaderTimeout: 2850ms
