# What the plain runner installs on Debian for the machines of vm-manual.nix: the modules' units and files, and a firewall
# with their ports. It is listed by scenario, machine and deployment.
let
  inherit (builtins) attrNames filter mapAttrs;
  standIn = import ./stand-in.nix;
  scenarios = builtins.fromJSON (builtins.readFile ../vm-tests/scenarios.json);
  input.nixosModules = {
    default = { };
    archive = { };
  };

  # NixOS's default rules, as far as a group can tell.
  firewall =
    tcp: udp:
    let
      set = ports: "{ ${builtins.concatStringsSep ", " (map toString ports)} }";
    in
    ''
      flush ruleset
      table inet filter {
        chain input {
          type filter hook input priority 0; policy drop
          iif lo accept
          ct state established,related accept
          tcp dport ${set tcp} accept
          udp dport ${set udp} accept
        }
      }
    '';

  files =
    modules: overrides:
    let
      inherit (builtins.foldl' (all: module: all // module) { } modules) services;
      evaluate =
        module: name: settings:
        standIn.evaluate {
          inherit module name settings;
          kernel = "6.12";
          package = "/usr";
          others = services;
        };
      replica = evaluate ../nixos-modules/electrode.nix "electrode" (services.electrode // overrides);
      archive = evaluate ../nixos-modules/archive.nix "electrode-archive" services.electrode-archive;
      tcp = module: module.networking.firewall.allowedTCPPorts or [ ];
      config = replica.environment.etc."electrode/config.txt".source;
    in
    {
      units = mapAttrs (_: standIn.renderUnit) (
        replica.systemd.services // archive.systemd.services or { }
      );
      links."/etc/electrode/group-key" = replica.environment.etc."electrode/group-key".source;
      files = {
        ${config.outPath} = config.text;
        "/etc/electrode/config.txt" = config.text;
        "/etc/nftables.conf" = firewall (
          tcp replica ++ tcp archive
        ) replica.networking.firewall.allowedUDPPorts;
      };
    };

  machines =
    scenario:
    let
      manual = import ./vm-manual.nix input scenario;
    in
    mapAttrs (name: address: {
      inherit address;
      deployments = standIn.lib.optionalAttrs (manual.modules ? ${name}) (
        mapAttrs (_: change: files manual.modules.${name} (manual.overrides // change)) (
          manual.deployments // { printed = { }; }
        )
      );
    }) manual.hosts;
in
mapAttrs (_: machines) (
  removeAttrs scenarios (filter (name: !(scenarios.${name} ? manual)) (attrNames scenarios))
)
