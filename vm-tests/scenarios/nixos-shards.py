# "With NixOS" in docs/operating/production.md, with two shards and clients of a cluster. manual.py has the steps.
follow_manual("nixos-shards", shards=2)
client.succeed(f"electrode cluster check {GROUP} --group-key-file group-key 2>&1")
