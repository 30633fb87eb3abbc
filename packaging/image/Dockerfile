# `packaging/image/build` makes the folder `root`, with the program and the libraries that it needs, and the empty folder
# `data`.
FROM scratch
COPY root /
COPY --chown=7400:7400 data /var/lib/quoral
USER 7400:7400
VOLUME /var/lib/quoral
# The container's own files don't outlast it. Unless a volume provides this folder, a node with peers needs `quoral init`.
ENV QUORAL_BOOTSTRAP_NOTE_FILE=/var/lib/quoral-cluster/note
EXPOSE 7400 7401/tcp 7401/udp 7402
# The node answers this by itself, so it stays healthy while other nodes are down. It fails until a first start is over.
# For a secure node it needs the variable QUORAL_KEY_FILE.
HEALTHCHECK --interval=10s --timeout=6s --start-period=60s CMD ["/usr/bin/quoral", "health"]
ENTRYPOINT ["/usr/bin/quoral"]
CMD ["serve", "--config", "/etc/quoral/quoral.toml"]
