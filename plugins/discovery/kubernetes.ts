/**
 * Discovery by Kubernetes: the nodes are the endpoints of a Service.
 *
 * The plugin lists and watches the Service's EndpointSlices with the pod's service account. Nodes
 * do not register: the control plane lists their pods. kubernetes/zone.ts runs before the plugin,
 * and makes the pod's zone the node's rack.
 */
import { resolve } from "node:path";
import {
  definePlugin,
  type Discovery,
  discovery,
  healthSources,
  machineVariable,
  type Plugin,
  privatePaths,
  settings,
} from "../../core/mod.ts";
import { KubeClient } from "../shared/kubernetes/client.ts";
import { apiPermissions } from "../shared/kubernetes/config.ts";
import { Informer } from "./kubernetes/informer.ts";
import { type EndpointSlice, endpointSlicesPath } from "../shared/kubernetes/types.ts";
import { serverSource } from "./node_source.ts";
import { config, type KubernetesConfig, zoneVariable } from "./kubernetes/config.ts";
import { nodesOf, portOf } from "./kubernetes/endpoints.ts";

/** The Kubernetes discovery plugin. */
const plugin: Plugin<Discovery> = definePlugin({
  name: "kubernetes",
  summary: "Discovers nodes through the EndpointSlices of a Kubernetes Service.",
  provides: discovery,
  needs: { settings },
  config,
  permissions: ({ api }) => ({
    ...apiPermissions(api),
    net: true, // The nodes' addresses are only known at run time.
    env: ["KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT", zoneVariable, machineVariable],
    sys: ["hostname"],
  }),
  async setup(scope) {
    const { config, host, needs: { settings: { baseDir } } } = scope;
    scope.contribute(privatePaths, resolve(baseDir, config.api.tokenPath));
    const client = scope.own(await KubeClient.open(host, config.api, baseDir));
    const path = endpointSlicesPath(client.namespace, config.service);
    const informer = new Informer<EndpointSlice>(host, client, path);
    let mistake: string | undefined;
    const source = serverSource(scope, {
      name: `the Kubernetes API server at ${client.origin}`,
      follow: (found, signal) =>
        informer.run((slices) => {
          mistake = configProblem(slices, client.namespace, config);
          found(nodesOf(slices, config.port).map((node) => ({ node })));
        }, signal).finally(() => mistake = undefined),
    });
    scope.contribute(healthSources, () => {
      if (mistake === undefined) return { status: "healthy" };
      return { status: "degraded", reason: mistake };
    });
    return source;
  },
});
export default plugin;

/** Why these slices can never yield a node. A Service without pods still has an empty slice. */
function configProblem(
  slices: readonly EndpointSlice[],
  namespace: string,
  { service, port }: KubernetesConfig,
): string | undefined {
  const name = `the Service ${namespace}/${service}`;
  if (slices.length === 0) return `${name} has no EndpointSlices: check the service option`;
  const used = slices.filter((it) => it.endpoints?.length);
  if (used.length === 0 || used.some((it) => portOf(it, port) !== undefined)) return undefined;
  return `${name} has no TCP port named "${port}": check the port option`;
}
