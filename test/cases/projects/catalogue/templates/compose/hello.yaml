# slogan: Greets its visitors
# port: 8000

services:
  hello:
    image: REGISTRY/busybox
    command: httpd -f -p 8000 -h /www
    environment:
      - SERVICE_URL_HELLO_8000
      - PASSWORD=${SERVICE_PASSWORD_HELLO}
    volumes:
      - type: bind
        source: ./index.html
        target: /www/index.html
        content: hello from the template
