# docker build --build-arg SOURCE=git+https://HOST/PATH -t my-program docs/deploy/program
# Allow time to drain and leave the cluster: docker run --init --stop-timeout 30 my-program
FROM python:3.13 AS build
ARG SOURCE
# Add the other dependencies of your program here. For commands such as "members", add the extra cli
# and set TRIO_GOSSIP_CONTROL=true.
RUN python -m venv /opt/venv \
    && /opt/venv/bin/pip install --no-cache-dir \
    "${SOURCE:?pass --build-arg SOURCE=git+https://HOST/PATH}" "trio-gossip[web]"

FROM python:3.13-slim
COPY --from=build /opt/venv /opt/venv
ENV PATH=/opt/venv/bin:$PATH
WORKDIR /app
COPY app.py .
USER 10001:10001
EXPOSE 7946/tcp 7946/udp 7980/tcp
# Use the exec form (brackets), so that SIGTERM reaches the program and not a shell.
ENTRYPOINT ["python", "app.py"]
