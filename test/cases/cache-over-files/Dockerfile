FROM scratch AS base
COPY busybox /bin/busybox
RUN ["/bin/busybox", "--install", "-s", "/bin"]
RUN mkdir -p /www
RUN mkdir -p /var/cache/apt/archives
RUN --mount=type=cache,target=/var/cache/apt echo cached >/var/cache/apt/package
RUN --mount=type=cache,target=/var/cache/apt cp /var/cache/apt/package /www/index.html
RUN test ! -e /var/cache/apt/package
EXPOSE 8080
CMD ["/bin/httpd", "-f", "-p", "8080", "-h", "/www"]
