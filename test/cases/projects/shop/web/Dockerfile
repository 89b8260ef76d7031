ARG REGISTRY
FROM ${REGISTRY}/postgres AS production
COPY serve /serve
CMD ["sh", "/serve"]

FROM production AS development
CMD ["sh", "-c", "exit 1"]
