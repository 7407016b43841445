# docker build --build-arg SOURCE=git+https://HOST/PATH -t my-program docs/deploy/program
# Leave it time to drain and say goodbye: docker run --stop-timeout 30 my-program
FROM python:3.13 AS build
ARG SOURCE
# Add the other dependencies of your program here.
RUN python -m venv /opt/venv \
    && /opt/venv/bin/pip install --no-cache-dir \
    "${SOURCE:?say --build-arg SOURCE=git+https://HOST/PATH}" "trio-gossip[web]"

FROM python:3.13-slim
COPY --from=build /opt/venv /opt/venv
ENV PATH=/opt/venv/bin:$PATH
WORKDIR /app
COPY app.py .
USER 10001:10001
EXPOSE 7946/tcp 7946/udp 7980/tcp
# In brackets, so that no shell stands between SIGTERM and the program.
ENTRYPOINT ["python", "app.py"]
