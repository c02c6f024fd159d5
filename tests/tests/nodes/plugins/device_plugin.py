"""A device plugin with two healthy devices and a broken one. Usage: device_plugin.py KUBELET_DIR"""

import contextlib
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

api, services = grpc.protos_and_services("deviceplugin.proto")
DIRECTORY = Path(sys.argv[1], "device-plugins")
DEVICES = {"gpu-0": "Healthy", "gpu-1": "Healthy", "gpu-2": "Unhealthy"}


class Plugin(services.DevicePluginServicer):
    def GetDevicePluginOptions(self, request, context):
        return api.DevicePluginOptions(get_preferred_allocation_available=True)

    def ListAndWatch(self, request, context):
        yield api.ListAndWatchResponse(devices=[{"ID": name, "health": health} for name, health in DEVICES.items()])
        ended = threading.Event()
        context.add_callback(ended.set)
        ended.wait()

    def GetPreferredAllocation(self, request, context):
        last = [sorted(one.available_deviceIDs)[-one.allocation_size :] for one in request.container_requests]
        return api.PreferredAllocationResponse(container_responses=[{"deviceIDs": ids} for ids in last])

    def Allocate(self, request, context):
        device = {"host_path": "/dev/zero", "container_path": "/dev/gpu", "permissions": "r"}
        responses = [{"envs": {"GPUS": ",".join(one.devices_ids)}, "devices": [device]} for one in request.container_requests]
        return api.AllocateResponse(container_responses=responses)


while True:
    socket, kubelet = DIRECTORY / "gpu.sock", DIRECTORY / "kubelet.sock"
    server = grpc.server(ThreadPoolExecutor(4))
    services.add_DevicePluginServicer_to_server(Plugin(), server)
    server.add_insecure_port(f"unix:{socket}")
    server.start()
    # Go plugins send the path as the authority.
    with (
        contextlib.suppress(grpc.RpcError),
        grpc.insecure_channel(f"unix:{kubelet}", [("grpc.default_authority", str(kubelet))]) as channel,
    ):
        request = api.RegisterRequest(version="v1beta1", endpoint=socket.name, resource_name="example.com/gpu")
        services.RegistrationStub(channel).Register(request, timeout=10)
        # A restarted node agent removes the socket.
        while socket.exists():
            time.sleep(0.1)
    server.stop(0).wait()
    time.sleep(0.1)
