FROM scratch AS base
COPY busybox /bin/busybox
RUN ["/bin/busybox", "--install", "-s", "/bin"]
RUN mkdir -p /www
SHELL ["/bin/sh", "-o", "pipefail", "-c"]
FROM base
RUN if false | true; then echo lost; else echo kept; fi >/www/index.html
EXPOSE 8080
CMD ["/bin/httpd", "-f", "-p", "8080", "-h", "/www"]
