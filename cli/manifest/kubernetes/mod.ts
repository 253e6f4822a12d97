/**
 * The Kubernetes manifest.
 *
 * It can be applied again at any time, because it leaves out every field that something else
 * writes: the data of the CA's Secret and ConfigMap, and the number of workers.
 */
import type { Target } from "../target.ts";
import {
  caNameOf,
  type Component,
  components,
  type Installation,
  installationOf,
  labelsOf,
  metadataOf,
  nameOf,
  ports,
  serviceOf,
} from "./installation.ts";
import { overlayOf, podTemplate } from "./pod.ts";
import { accessObjects } from "./rbac.ts";
import { scaleDownPolicy } from "./scale_down.ts";

/** How long a new pod is ready before the next one stops, so that callers learn of it, in seconds. */
const minReadySeconds = 5;

/** Generates the objects, each after those that it refers to. */
export const kubernetes: Target = (request) => {
  const it = installationOf(request);
  const documents = [
    ...accessObjects(it, "sclerotia"),
    ...accessObjects(it, "worker"),
    ...scaleDownPolicy(it),
    { apiVersion: "v1", kind: "Secret", metadata: metadataOf(it, caNameOf(it)) },
    { apiVersion: "v1", kind: "ConfigMap", metadata: metadataOf(it, caNameOf(it)) },
    overlays(it),
    ...components.map((component) => headlessService(it, component)),
    ...gatewayService(it),
    statefulSet(it),
    // An autoscaler leaves a Deployment alone that has been scaled to zero.
    deployment(it, "worker", it.workers === 0 ? 0 : undefined),
    deployment(it, "canary", it.canaryImage === undefined ? 0 : 1),
    ...it.workers > 0 ? [autoscaler(it)] : [],
    disruptionBudget(it, "sclerotia"),
    disruptionBudget(it, "worker"),
  ];
  return { documents, json: { apiVersion: "v1", kind: "List", items: documents } };
};

function overlays(it: Installation): object {
  const files = components.map((component) => [
    `${component}.json`,
    `${JSON.stringify(overlayOf(it, component), null, 2)}\n`,
  ]);
  const metadata = metadataOf(it, it.name);
  return { apiVersion: "v1", kind: "ConfigMap", metadata, data: Object.fromEntries(files) };
}

function headlessService(it: Installation, component: Component): object {
  const { mesh } = it;
  return {
    apiVersion: "v1",
    kind: "Service",
    metadata: {
      ...metadataOf(it, serviceOf(it, component), component),
      ...mesh?.serviceAnnotations && { annotations: mesh.serviceAnnotations },
    },
    spec: {
      clusterIP: "None",
      // Pods must find each other in order to become ready.
      publishNotReadyAddresses: true,
      selector: labelsOf(it, component),
      ports: [
        { name: "mycnet", port: ports.links },
        // A mesh authenticates connections to a pod's address only on the ports that a Service lists.
        ...mesh ? [{ name: "gossip", port: ports.gossip }] : [],
      ].map((port) => mesh?.appProtocol ? { ...port, appProtocol: mesh.appProtocol } : port),
    },
  };
}

function gatewayService(it: Installation): object[] {
  if (it.gateway === undefined) return [];
  const [name, port] = it.gateway.tls ? ["https", 443] : ["http", 80];
  return [{
    apiVersion: "v1",
    kind: "Service",
    metadata: metadataOf(it, `${it.name}-gateway`),
    spec: { selector: labelsOf(it), ports: [{ name, port, targetPort: "gateway" }] },
  }];
}

function statefulSet(it: Installation): object {
  return {
    apiVersion: "apps/v1",
    kind: "StatefulSet",
    metadata: metadataOf(it, nameOf(it, "sclerotia"), "sclerotia"),
    spec: {
      serviceName: serviceOf(it, "sclerotia"),
      replicas: it.sclerotia,
      // After a full stop, no pod becomes ready until a quorum runs.
      podManagementPolicy: "Parallel",
      minReadySeconds,
      selector: { matchLabels: labelsOf(it, "sclerotia") },
      template: podTemplate(it, "sclerotia"),
      volumeClaimTemplates: [{
        metadata: { name: "state" },
        spec: {
          accessModes: ["ReadWriteOnce"],
          ...it.storageClass !== undefined && { storageClassName: it.storageClass },
          resources: { requests: { storage: it.storage } },
        },
      }],
    },
  };
}

function deployment(it: Installation, component: Component, replicas: number | undefined): object {
  return {
    apiVersion: "apps/v1",
    kind: "Deployment",
    metadata: metadataOf(it, nameOf(it, component), component),
    spec: {
      ...replicas !== undefined && { replicas },
      minReadySeconds,
      strategy: { type: "RollingUpdate", rollingUpdate: { maxUnavailable: 0, maxSurge: "25%" } },
      selector: { matchLabels: labelsOf(it, component) },
      template: podTemplate(it, component),
    },
  };
}

function autoscaler(it: Installation): object {
  const name = nameOf(it, "worker");
  const target = { type: "Utilization", averageUtilization: 70 };
  return {
    apiVersion: "autoscaling/v2",
    kind: "HorizontalPodAutoscaler",
    metadata: metadataOf(it, name, "worker"),
    spec: {
      scaleTargetRef: { apiVersion: "apps/v1", kind: "Deployment", name },
      minReplicas: it.workers,
      maxReplicas: it.maxWorkers,
      metrics: [{ type: "Resource", resource: { name: "cpu", target } }],
    },
  };
}

function disruptionBudget(it: Installation, component: Component): object {
  return {
    apiVersion: "policy/v1",
    kind: "PodDisruptionBudget",
    metadata: metadataOf(it, nameOf(it, component), component),
    spec: {
      maxUnavailable: component === "sclerotia" ? 1 : "25%",
      // A pod that never becomes ready must not block the drain of its Node.
      unhealthyPodEvictionPolicy: "AlwaysAllow",
      selector: { matchLabels: labelsOf(it, component) },
    },
  };
}
