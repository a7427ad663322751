{
  inputs.nixpkgs.url = "github:NixOS/nixpkgs/nixos-26.11";
  inputs.electrode.url = "git+file:///srv/electrode";
  inputs.electrode.inputs.nixpkgs.follows = "nixpkgs";

  outputs = inputs@{ self, nixpkgs, electrode, ... }:
    let
      replicas = map (host: { address = "10.0.0.${toString host}"; port = 51510; }) [ 1 2 3 ];
      machine = index: nixpkgs.lib.nixosSystem {
        modules = [
          electrode.nixosModules.default
          ./hardware/${toString index}.nix      # disks, boot loader, addresses
          {
services.electrode = {
  redis = "0.0.0.0:6379";
  redisRoles = true;
  redisSentinel = "0.0.0.0:26379";
  redisUsersFile = "/var/lib/secrets/electrode-users";
  redisTlsFile = "/var/lib/secrets/electrode-tls.pem";
  redisOpenFirewall = true;
  metricsOpenFirewall = true;
};
imports = [ electrode.nixosModules.archive ];
services.electrode-archive = { enable = index == 2; retention = "7days"; settings.renew = true; metrics = "0.0.0.0:9099"; metricsOpenFirewall = true; };
            nixpkgs.hostPlatform = "x86_64-linux";
            services.electrode = {
              enable = true;
              inherit replicas index;
              interface = "eth0";
              groupKeyFile = "/var/lib/secrets/electrode-group-key";
              encrypt = true;                   # also refuses native clients without a key
              metrics = "0.0.0.0:9100";
              openFirewall = true;
            };
          }
        ];
      };
    in
    {
      nixosConfigurations = { r0 = machine 0; r1 = machine 1; r2 = machine 2; };
    };
}
