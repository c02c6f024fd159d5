"""Prints the allocatable devices, then those of each container. Usage: pod_resources.py KUBELET_DIR"""

import sys
from pathlib import Path

import grpc

api, services = grpc.protos_and_services("podresources.proto")
SOCKET = Path(sys.argv[1], "pod-resources", "kubelet.sock")

# Go clients send the path as the authority.
with grpc.insecure_channel(f"unix:{SOCKET}", [("grpc.default_authority", str(SOCKET))]) as channel:
    lister = services.PodResourcesListerStub(channel)
    print(*(one.ids[0] for one in lister.GetAllocatableResources(api.Empty(), timeout=10).devices))
    for name in sorted(pod.name for pod in lister.List(api.Empty(), timeout=10).pods):
        for container in lister.Get(api.Name(name=name, namespace="default"), timeout=10).pod.containers:
            print(name, container.name, *(f"{one.resource}={one.ids[0]}" for one in container.devices))
