/** The pods of all workloads, and the configuration overlay that they run with. */
import { machineVariable } from "../../../core/mod.ts";
import { zoneVariable } from "../../../plugins/discovery/kubernetes/config.ts";
import { memoryEnvironment } from "../../memory_flags.ts";
import { stopSecondsOf } from "../drain.ts";
import { pluginConfig, pluginOverlay } from "../gateway.ts";
import {
  caNameOf,
  type Component,
  type Installation,
  labelsOf,
  metricsPort,
  nameOf,
  ports,
  serviceOf,
} from "./installation.ts";

/** The user of the images that mycnet's Dockerfiles build. */
const userId = 10001;
const mounts = {
  state: "/var/lib/mycnet",
  config: "/etc/mycnet",
  token: "/var/run/secrets/mycnet",
  tmp: "/tmp",
} as const;
const zoneLabel = "topology.kubernetes.io/zone";
/** How long a terminating pod keeps serving, so that load balancers drop it first, in seconds. */
const preStopSeconds = 5;

const audienceOf = ({ name }: Installation) => `mycnet:${name}`;

/** Every address of the pod. The IPv6 wildcard accepts IPv4 too. */
function bindAddressOf({ ipv6 }: Installation, port: number): string {
  return `${ipv6 ? "[::]" : "0.0.0.0"}:${port}`;
}

/** The file that is applied over the project's configuration. A null deletes the project's value. */
export function overlayOf(it: Installation, component: Component): object {
  const node = {
    type: component === "sclerotia" ? "sclerotia" : "rhizomorph",
    cluster: it.name,
    stateDir: `${mounts.state}/state`,
    bindAddress: bindAddressOf(it, ports.links),
    id: null,
    advertiseAddress: null,
    ephemeral: component !== "sclerotia" || null,
    ...component === "canary" && { metadata: { track: "canary" } },
  };
  const plugins = {
    "kubernetes": { service: it.name, ownService: serviceOf(it, component) },
    "kubernetes-join": {
      service: it.name,
      secret: caNameOf(it),
      configMap: caNameOf(it),
      audience: audienceOf(it),
      tokenPath: `${mounts.token}/token`,
      accounts: { [nameOf(it, "sclerotia")]: "sclerotia", [nameOf(it, "worker")]: "rhizomorph" },
    },
    "probes": { bindAddress: bindAddressOf(it, ports.probes) },
    ...it.metrics && metricsOverlay(it),
    ...it.ipv6 && it.gateway && pluginOverlay(it.project, "public-gateway", {
      bindAddress: bindAddressOf(it, it.gateway.port),
    }),
    // With the project's setting, every pod would bootstrap a Raft group of its own.
    ...pluginConfig(it.project, "raft") && { "raft": { bootstrap: null } },
  };
  return { mycnet: { node, plugins } };
}

/** The port needs the project's scrape token. Without one, `--metrics` is the consent to open it. */
function metricsOverlay(it: Installation): object {
  const { token, tokenPath } = pluginConfig(it.project, "prometheus") ?? {};
  return pluginOverlay(it.project, "prometheus", {
    bindAddress: bindAddressOf(it, metricsPort),
    ...token === undefined && tokenPath === undefined && { insecure: true },
  });
}

/** A workload's pod template. The StatefulSet supplies the `state` volume itself. */
export function podTemplate(it: Installation, component: Component): object {
  const labels = labelsOf(it, component);
  const token = { audience: audienceOf(it), expirationSeconds: 600, path: "token" };
  const scratch = component === "sclerotia" ? ["tmp"] : ["tmp", "state"];
  const annotations = {
    // The cluster autoscaler never removes a Node with an emptyDir that this does not list.
    "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes": scratch.join(","),
    ...it.metrics && { "prometheus.io/scrape": "true", "prometheus.io/port": `${metricsPort}` },
    ...it.mesh?.podAnnotations,
  };
  return {
    metadata: { labels, annotations },
    spec: {
      serviceAccountName: nameOf(it, component === "sclerotia" ? component : "worker"),
      // A Service named mycnet would set MYCNET_PORT and other variables in mycnet's own namespace.
      enableServiceLinks: false,
      terminationGracePeriodSeconds: preStopSeconds + stopSecondsOf(it.project),
      securityContext: {
        runAsNonRoot: true,
        runAsUser: userId,
        runAsGroup: userId,
        fsGroup: userId,
        // By default each mount would make the private keys readable by the group.
        fsGroupChangePolicy: "OnRootMismatch",
        seccompProfile: { type: "RuntimeDefault" },
      },
      // Not DoNotSchedule, which leaves pods pending on Nodes that have no zone label.
      topologySpreadConstraints: [zoneLabel, "kubernetes.io/hostname"].map((topologyKey) => ({
        maxSkew: 1,
        topologyKey,
        whenUnsatisfiable: "ScheduleAnyway",
        labelSelector: { matchLabels: labels },
      })),
      containers: [container(it, component)],
      volumes: [
        { name: "config", configMap: { name: it.name } },
        { name: "token", projected: { sources: [{ serviceAccountToken: token }] } },
        ...scratch.map((name) => ({ name, emptyDir: {} })),
      ],
    },
  };
}

function container(it: Installation, component: Component): object {
  const { image, canaryImage = image, cpu, memory, gateway } = it;
  const probe = (path: string, periodSeconds: number, failureThreshold: number) => ({
    httpGet: { path, port: "probes" },
    periodSeconds,
    timeoutSeconds: 5,
    failureThreshold,
  });
  return {
    name: "mycnet",
    image: component === "canary" ? canaryImage : image,
    args: ["node"],
    env: [
      { name: "MYCNET_CONFIG_OVERLAY", value: `${mounts.config}/${component}.json` },
      {
        name: zoneVariable,
        valueFrom: { fieldRef: { fieldPath: `metadata.labels['${zoneLabel}']` } },
      },
      { name: machineVariable, valueFrom: { fieldRef: { fieldPath: "spec.nodeName" } } },
      ...Object.entries(memoryEnvironment(memory.bytes)).map(([name, value]) => ({ name, value })),
    ],
    ports: [
      { name: "mycnet", containerPort: ports.links },
      { name: "gossip-tcp", containerPort: ports.gossip, protocol: "TCP" },
      { name: "gossip-udp", containerPort: ports.gossip, protocol: "UDP" },
      { name: "probes", containerPort: ports.probes },
      ...it.metrics ? [{ name: "metrics", containerPort: metricsPort }] : [],
      ...gateway ? [{ name: "gateway", containerPort: gateway.port }] : [],
    ],
    // No CPU limit: throttling would stall the event loop.
    resources: { requests: { cpu, memory: memory.text }, limits: { memory: memory.text } },
    // The port opens once the pod has its keys, for which it may wait for other pods' volumes.
    startupProbe: probe("/livez", 1, 600),
    readinessProbe: probe("/readyz", 2, 2),
    livenessProbe: probe("/livez", 10, 6),
    lifecycle: { preStop: { sleep: { seconds: preStopSeconds } } },
    securityContext: {
      allowPrivilegeEscalation: false,
      readOnlyRootFilesystem: true,
      capabilities: { drop: ["ALL"] },
    },
    volumeMounts: Object.entries(mounts).map(([name, mountPath]) => ({
      name,
      mountPath,
      ...(name === "config" || name === "token") && { readOnly: true },
    })),
  };
}
