"""The node service of a CSI driver that mounts with sshfs, and logs its calls. Usage: csi_driver.py KUBELET_DIR

A block volume is a loop device on the file that its handle names. While KUBELET_DIR/fail exists, publishing fails.
"""

import os
import stat
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

csi, csi_services = grpc.protos_and_services("csi.proto")
registration, registration_services = grpc.protos_and_services("registration.proto")
KUBELET_DIR = Path(sys.argv[1])
ENDPOINT = KUBELET_DIR / "plugins/csi.sock"
# The numbers of the staged devices, by staging path.
DEVICES = {}


def log(line, name="calls"):
    with (KUBELET_DIR / name).open("a") as file:
        print(line, file=file)


def open_loop_device(image):
    path = subprocess.check_output(["losetup", "--find", "--show", image], text=True).strip()
    descriptor = os.open(path, os.O_RDONLY)
    # The kernel defers this until the device is closed, so it cannot outlive the test.
    subprocess.run(["losetup", "--detach", path], check=True)
    return os.fstat(descriptor).st_rdev


def unmount(path):
    if os.path.ismount(path):
        subprocess.run(["umount", path], check=True)


class Registration(registration_services.RegistrationServicer):
    def GetInfo(self, request, context):
        return registration.PluginInfo(
            type="CSIPlugin", name="sshfs.example.com", endpoint=str(ENDPOINT), supported_versions=["1.0.0"]
        )

    def NotifyRegistrationStatus(self, request, context):
        if not request.plugin_registered:
            log(f"rejected {request.error}")
        return registration.RegistrationStatusResponse()


class Node(csi_services.NodeServicer):
    def NodeGetInfo(self, request, context):
        topology = {"segments": {"example.com/rack": "one"}}
        return csi.NodeGetInfoResponse(
            node_id=KUBELET_DIR.parent.name, max_volumes_per_node=1, accessible_topology=topology
        )

    def NodeGetCapabilities(self, request, context):
        names = ["STAGE_UNSTAGE_VOLUME", "EXPAND_VOLUME"]
        return csi.NodeGetCapabilitiesResponse(capabilities=[{"rpc": {"type": name}} for name in names])

    def NodeStageVolume(self, request, context):
        if request.volume_capability.HasField("block"):
            assert os.path.isdir(request.staging_target_path)
            DEVICES[request.staging_target_path] = open_loop_device(request.volume_id)
            log(f"stage {request.staging_target_path}")
            return csi.NodeStageVolumeResponse()
        assert request.secrets["password"] == "open"
        assert request.volume_capability.access_mode.mode == 1
        flags = ",".join(request.volume_capability.mount.mount_flags)
        if not os.path.ismount(request.staging_target_path):
            source = f"{request.volume_context['server']}:{request.volume_id}"
            options = f"allow_other,directport={request.publish_context['port']},{flags}"
            subprocess.run(["sshfs", "-o", options, source, request.staging_target_path], check=True)
        log(f"stage {flags}")
        return csi.NodeStageVolumeResponse()

    def NodePublishVolume(self, request, context):
        if tokens := request.volume_context.get("csi.storage.k8s.io/serviceAccount.tokens"):
            log(tokens, "tokens")
        if (KUBELET_DIR / "fail").exists():
            context.abort(grpc.StatusCode.INTERNAL, "told to fail")
        if request.volume_capability.HasField("block"):
            if not os.path.exists(request.target_path):
                os.mknod(request.target_path, stat.S_IFBLK | 0o600, DEVICES[request.staging_target_path])
        elif not os.path.ismount(request.target_path):
            os.mkdir(request.target_path)
            subprocess.run(["mount", "--bind", request.staging_target_path, request.target_path], check=True)
        log(f"publish {request.volume_context['csi.storage.k8s.io/pod.name']}")
        return csi.NodePublishVolumeResponse()

    def NodeExpandVolume(self, request, context):
        assert os.path.ismount(request.volume_path) or Path(request.volume_path).is_block_device()
        log(f"expand {request.capacity_range.required_bytes}")
        return csi.NodeExpandVolumeResponse()

    def NodeUnpublishVolume(self, request, context):
        unmount(request.target_path)
        log("unpublish")
        return csi.NodeUnpublishVolumeResponse()

    def NodeUnstageVolume(self, request, context):
        unmount(request.staging_target_path)
        log("unstage")
        return csi.NodeUnstageVolumeResponse()


server = grpc.server(ThreadPoolExecutor(4))
csi_services.add_NodeServicer_to_server(Node(), server)
registration_services.add_RegistrationServicer_to_server(Registration(), server)
server.add_insecure_port(f"unix:{ENDPOINT}")
server.add_insecure_port(f"unix:{KUBELET_DIR}/plugins_registry/sshfs.sock")
server.start()
server.wait_for_termination()
