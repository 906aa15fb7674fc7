# The self-test fills in the values in braces.
FROM {base_image}
LABEL stead-self-test={run_id}
RUN command -v psql || (apt-get update && apt-get install -y --no-install-recommends postgresql-client)
RUN echo {run_id} >/marker
COPY server.pl version /app/
USER 65534
EXPOSE 8080
CMD ["perl", "/app/server.pl"]
