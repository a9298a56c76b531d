# A Chinwag peer. See docs/guides/fleet.md.
FROM python:3.14-slim
COPY . /source
RUN pip install --no-cache-dir /source \
    && useradd --create-home chinwag \
    && install --directory --owner chinwag --mode 700 /var/lib/chinwag
USER chinwag
ENV CHINWAG_HOME=/var/lib/chinwag
VOLUME /var/lib/chinwag
ENTRYPOINT ["chinwag"]
CMD ["start"]
