import { api, shellJob } from "./cluster.js";

/** Registers a CSI volume for one test. Its plugin has no instances, which is enough for their pages. */
export async function registerCsiVolume({ jobs, cleanup }, namespace = "default", fields = {}) {
  const task = 'csi_plugin {\n id = "storage"\n type = "node"\n }';
  await jobs.run("storage-plugin", shellJob("storage-plugin", "true", { group: "count = 0", task }), namespace);
  const volume = {
    ...{ ID: "archive", Name: "archive", Namespace: namespace, PluginID: "storage", ExternalID: "vol-1", ...fields },
    RequestedCapabilities: [{ AccessMode: "single-node-writer", AttachmentMode: "file-system" }],
  };
  const path = `/v1/volume/csi/${encodeURIComponent(volume.ID)}?namespace=${namespace}`;
  await api(path, { Volumes: [volume] }, "PUT");
  cleanup(() => api(path, null, "DELETE"));
}
