# The machines of the flake in `folder`, which `cargo xtask nix` makes of the manual's snippets. They are evaluated with
# the nixpkgs in `tree`, or without one with the stand-in.
{
  folder,
  tree ? null,
}:
let
  inherit (builtins)
    all
    attrValues
    concatMap
    filter
    isAttrs
    isPath
    mapAttrs
    ;
  standIn = import ./stand-in.nix;

  merge = builtins.zipAttrsWith (
    _: values: if all isAttrs values then merge values else builtins.head values
  );

  withStandIn = {
    electrode.nixosModules.default = { };
    nixpkgs.lib.nixosSystem =
      { modules }:
      {
        config = standIn.evaluate {
          module = ../nixos-modules/electrode.nix;
          name = "electrode";
          settings =
            (merge (map (module: if isPath module then import module else module) modules)).services.electrode;
          kernel = "6.12";
          package = "/usr";
        };
      };
  };

  withNixpkgs = rec {
    nixpkgs = (import "${tree}/flake.nix").outputs { self = nixpkgs; } // {
      outPath = tree;
    };
    electrode = (import ../flake.nix).outputs {
      inherit nixpkgs;
      self = electrode;
      previous = nixpkgs;
    };
  };

  known = (if tree == null then withStandIn else withNixpkgs) // {
    deploy-rs.lib.x86_64-linux.activate.nixos = machine: builtins.seq machine.config "a profile";
  };

  # A flake gets only the inputs that it declares.
  flake = import "${folder}/flake.nix";
  self = flake.outputs (mapAttrs (name: _: known.${name}) flake.inputs // { inherit self; });

  machine =
    { config, ... }:
    let
      inherit (config.systemd.services.electrode) serviceConfig;
    in
    builtins.seq serviceConfig.ExecStart {
      complaints =
        concatMap (each: if each.assertion then [ ] else [ each.message ]) config.assertions
        ++ filter (standIn.lib.hasPrefix "services.electrode") config.warnings;
      config = config.environment.etc."electrode/config.txt".source.text;
      credentials = serviceConfig.LoadCredential;
    };
in
builtins.deepSeq (removeAttrs self [ "nixosConfigurations" ]) (
  map machine (attrValues self.nixosConfigurations)
)
