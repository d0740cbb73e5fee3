# The image of a release, around the binaries that GoReleaser has built. It is the last stage of Dockerfile.
FROM gcr.io/distroless/static-debian13:nonroot AS walferry
ARG TARGETPLATFORM
COPY $TARGETPLATFORM/walferry /walferry
COPY bin/release/licenses /licenses
EXPOSE 9400
# For `docker exec CONTAINER walferry status`. WALFERRY_CONFIG would require the file, and rule out a configuration from the environment.
ENV PATH=$PATH:/ WALFERRY_DEFAULT_CONFIG=/etc/walferry/walferry.yaml
HEALTHCHECK --interval=10s --timeout=3s --start-period=10s --retries=3 \
    CMD ["/walferry", "healthcheck", "--config", "/etc/walferry/walferry.yaml"]
ENTRYPOINT ["/walferry"]
CMD ["run", "--config", "/etc/walferry/walferry.yaml"]
