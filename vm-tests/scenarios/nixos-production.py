# "With NixOS" in docs/operating/production.md, with clients of Sentinel. manual.py has the steps.
follow_manual("nixos-production", shards=1)
