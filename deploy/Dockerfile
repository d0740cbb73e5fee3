# Images of walferry. The last stage, walferry, is the default target:
#   docker build -f deploy/Dockerfile -t walferry --build-arg COMMIT=$(git rev-parse --short HEAD) .
#   docker build -f deploy/Dockerfile -t walferry-demo --target demo .

FROM --platform=$BUILDPLATFORM golang:1.26-trixie AS source
WORKDIR /src
COPY go.mod go.sum ./
RUN --mount=type=cache,target=/go/pkg/mod go mod download
COPY . .
ARG TARGETOS TARGETARCH
ENV CGO_ENABLED=0 GOOS=$TARGETOS GOARCH=$TARGETARCH

FROM source AS build-demo
ARG VERSION=dev COMMIT=unknown
RUN --mount=type=cache,target=/go/pkg/mod --mount=type=cache,target=/root/.cache/go-build \
    go build -trimpath -buildvcs=false -ldflags "-s -w -X main.version=$VERSION -X main.commit=$COMMIT" -o /out/ ./cmd/walferry-demo && \
    sh deploy/licenses.sh ./cmd/walferry-demo /out/licenses

FROM source AS build-walferry
ARG VERSION=dev COMMIT=unknown
RUN --mount=type=cache,target=/go/pkg/mod --mount=type=cache,target=/root/.cache/go-build \
    go build -trimpath -buildvcs=false -ldflags "-s -w -X main.version=$VERSION -X main.commit=$COMMIT" -o /out/ ./cmd/walferry && \
    sh deploy/licenses.sh ./cmd/walferry /out/licenses

FROM gcr.io/distroless/static-debian13:nonroot AS demo
COPY --from=build-demo /out/walferry-demo /walferry-demo
COPY --from=build-demo /out/licenses /licenses
ENTRYPOINT ["/walferry-demo"]

FROM gcr.io/distroless/static-debian13:nonroot AS walferry
COPY --from=build-walferry /out/walferry /walferry
COPY --from=build-walferry /out/licenses /licenses
EXPOSE 9400
# For `docker exec CONTAINER walferry status`. WALFERRY_CONFIG would require the file, and rule out a configuration from the environment.
ENV PATH=$PATH:/ WALFERRY_DEFAULT_CONFIG=/etc/walferry/walferry.yaml
HEALTHCHECK --interval=10s --timeout=3s --start-period=10s --retries=3 \
    CMD ["/walferry", "healthcheck", "--config", "/etc/walferry/walferry.yaml"]
ENTRYPOINT ["/walferry"]
CMD ["run", "--config", "/etc/walferry/walferry.yaml"]
