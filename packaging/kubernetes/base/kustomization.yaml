# A group of three in disk mode, without privileges. See docs/operating/kubernetes.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
# The names in config.txt contain it.
namespace: electrode
resources:
  - services.yaml
  - statefulset.yaml
  - disruption-budget.yaml
configMapGenerator:
  - name: electrode
    files:
      - config.txt
images:
  # The result of `nix build .#oci-image`. Add `newName` for your registry.
  - name: electrode
    newTag: 0.7.0
