# A Chinwag peer. See docs/guides/fleet.md for the first start.
services:
  chinwag:
    build:
      context: .
      dockerfile: Containerfile
    # mDNS does not cross a container bridge, and the page listens on loopback.
    network_mode: host
    init: true
    # This policy survives a reboot, unlike on-failure. It also undoes `chinwag stop`, so stop the peer with `docker compose stop`.
    restart: unless-stopped
    # The daemon writes the checkpoints of custom models before it exits.
    stop_grace_period: 5m
    volumes:
      - home:/var/lib/chinwag
      - ./data:/data:ro

volumes:
  home:
