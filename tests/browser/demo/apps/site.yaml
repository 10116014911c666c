services:
  web:
    image: nginx:1.22
    command: nginx -c /nginx.conf
    configs: [nginx.conf]
configs:
  nginx.conf:
    content: |
      daemon off; pid /tmp/nginx.pid; events {}
      http { server { return 200 "Hello"; } }
