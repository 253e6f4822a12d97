/**
 * Makes the pod's zone the node's rack, before any plugin starts.
 *
 * The zone comes from the first of these that has it:
 *
 * 1. The pod's own zone label, which Kubernetes 1.35 and later copy from its Node. No request.
 * 2. The pod's endpoint, which appears a moment after the pod has started.
 * 3. The state folder, so that a restart while the API server is down keeps the rack.
 */
import { dirname, resolve } from "node:path";
import { type Host, jsonFields, readEnvIfGranted, textOf, withTimeout } from "../../../core/mod.ts";
import { checkFormat } from "../../shared/storage/formats.ts";
import { KubeClient } from "../../shared/kubernetes/client.ts";
import { Informer } from "./informer.ts";
import { type EndpointSlice, endpointSlicesPath } from "../../shared/kubernetes/types.ts";
import type { PrepareContext, PrepareStep } from "../../shared/node/prepare_step.ts";
import {
  folderMode,
  publicMode,
  readTextIfExists,
  writeFileAtomic,
} from "../../shared/storage/state_files.ts";
import { config as schema, type KubernetesConfig, zoneVariable } from "./config.ts";
import { endpointOf } from "./endpoints.ts";

const step: PrepareStep = async (context) => {
  // The plugin reports an invalid configuration.
  const { data: config } = schema.safeParse(context.pluginConfig);
  if (config === undefined || context.config.node?.rack !== undefined) return {};
  const rack = readEnvIfGranted(zoneVariable) || await findZone(context, config);
  return rack ? { rack } : {};
};
export default step;

/** The zone from the API server or the state folder. Empty or undefined if there is none. */
async function findZone(
  context: PrepareContext,
  config: KubernetesConfig,
): Promise<string | undefined> {
  const { host, baseDir } = context;
  const pod = config.pod ?? (readEnvIfGranted("KUBERNETES_SERVICE_HOST") && Deno.hostname());
  if (!pod) return undefined;
  const path = resolve(baseDir, String(context.config.node?.stateDir ?? ".mycnet"), "zone.json");
  const { version, zone } = jsonFields(await readTextIfExists(path) ?? "{}");
  checkFormat("zone.json", path, version);
  const stored = typeof zone === "string" ? zone : undefined;
  try {
    const current = await awaitZone(context, config, pod);
    if (current !== (stored ?? "")) await store(host, path, current);
    return current;
  } catch (error) {
    const outcome = stored ? "keeping the rack of the last start" : "the node has no rack";
    host.log.warn(`Failed to read the pod's zone; ${outcome}.`, { reason: textOf(error) });
    return stored;
  }
}

/** Waits for the pod's endpoint. Returns its zone, or "" if its Node has none. */
async function awaitZone(
  { host, baseDir }: PrepareContext,
  { api, service, ownService = service, zoneTimeout }: KubernetesConfig,
  pod: string,
): Promise<string> {
  using client = await KubeClient.open(host, api, baseDir);
  const path = endpointSlicesPath(client.namespace, ownService);
  const found = new AbortController();
  const what = `${client.origin} that lists the pod ${pod} in the Service ${ownService}`;
  let zone: string | undefined;
  await withTimeout(
    { host, ms: zoneTimeout, what, signal: found.signal },
    (signal) =>
      new Informer<EndpointSlice>(host, client, path).run((slices) => {
        const endpoint = endpointOf(slices, pod);
        if (endpoint === undefined) return;
        zone = endpoint.zone ?? "";
        found.abort();
      }, signal),
  ).catch((error) => {
    if (zone === undefined) throw error;
  });
  return zone!;
}

async function store(host: Host, path: string, zone: string): Promise<void> {
  try {
    await Deno.mkdir(dirname(path), { recursive: true, mode: folderMode });
    await writeFileAtomic(path, `${JSON.stringify({ version: 1, zone })}\n`, publicMode, host.id());
  } catch (error) {
    host.log.warn("Failed to store the pod's zone.", { path, reason: textOf(error) });
  }
}
