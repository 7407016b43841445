# docker build --build-arg SOURCE=git+https://HOST/PATH -t my-web docs/deploy/web
# Allow time to drain and leave the cluster: docker run --init --stop-timeout 30 my-web
FROM python:3.13 AS build
ARG SOURCE
RUN python -m venv /opt/venv \
    && /opt/venv/bin/pip install --no-cache-dir \
    "${SOURCE:?pass --build-arg SOURCE=git+https://HOST/PATH}" "trio-gossip[cli,web]" fastapi uvicorn

FROM python:3.13-slim
# Keep the .pyc files. Without them, importing the library takes nearly twice as long.
COPY --from=build /opt/venv /opt/venv
ENV PATH=/opt/venv/bin:$PATH
# The number of workers. By default, uvicorn kills one that needs five seconds to start.
ENV WEB_CONCURRENCY=2 UVICORN_TIMEOUT_WORKER_HEALTHCHECK=30
# The place for the store. A new Docker volume gets this owner.
RUN install -d -o 10001 -g 10001 /var/lib/web
WORKDIR /app
COPY app.py .
USER 10001:10001
# The application, the metrics of all workers, and one cluster port for each worker.
EXPOSE 8000/tcp 7980/tcp 7946/tcp 7946/udp 17946/tcp 17946/udp
# Use the exec form (brackets), so that SIGTERM reaches uvicorn and not a shell.
ENTRYPOINT ["python", "-m", "uvicorn", "app:app", "--timeout-graceful-shutdown", "5"]
CMD ["--host", "0.0.0.0", "--port", "8000"]
