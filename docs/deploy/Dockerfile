# docker build --build-arg SOURCE=git+https://HOST/PATH -t trio-gossip docs/deploy
# Allow time to drain and leave the cluster: docker run --stop-timeout 35 trio-gossip
FROM python:3.13 AS build
ARG SOURCE
RUN python -m venv /opt/trio-gossip \
    && /opt/trio-gossip/bin/pip install --no-cache-dir \
    "${SOURCE:?pass --build-arg SOURCE=git+https://HOST/PATH}" "trio-gossip[cli,web]"

FROM python:3.13-slim
COPY --from=build /opt/trio-gossip /opt/trio-gossip
ENV PATH=/opt/trio-gossip/bin:$PATH
USER 10001:10001
EXPOSE 7946/tcp 7946/udp 7980/tcp
ENTRYPOINT ["trio-gossip"]
CMD ["agent"]
