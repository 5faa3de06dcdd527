# A Prometheus configuration for the nodes, portals and balancers of docs/operate/deployment.md.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: tidemark
    static_configs:
      - targets: [east-1:7448, east-2:7448, east-3:7448, west-1:7448, west-2:7448, west-3:7448]
      - targets: [east-gateway:8403, west-gateway:8403]
        labels: {component: portal}
      - targets: [east-gateway:8405, west-gateway:8405]
        labels: {component: balancer}
