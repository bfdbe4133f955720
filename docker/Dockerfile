# One static binary and nothing else. The secret is never part of the image:
# it is mounted when a container starts. Built by ../Build.sh, whose context
# holds just the binary and an empty folder.
FROM scratch
COPY nodewright /nodewright
# A new volume takes the mode of its folder, so any user can write to /data.
COPY folders /
ENTRYPOINT ["/nodewright"]
CMD ["--help"]
