"""The image, the Helm chart and the CSI driver, on a real single-node Kubernetes cluster."""
