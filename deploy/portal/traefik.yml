# Traefik's static configuration. traefik-routes.yml has the routes.

global:
  checkNewVersion: false
  sendAnonymousUsage: false

entryPoints:
  portal:
    address: ":443"
  application:
    address: ":8443"
  # forwardAuth has no time limit to set, so it calls the portal through this entry point.
  check:
    address: "127.0.0.1:8399"
    forwardedHeaders:
      trustedIPs: ["127.0.0.0/8"]

providers:
  file:
    filename: /etc/traefik/traefik-routes.yml
