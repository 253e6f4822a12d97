/**
 * The plugin `kubernetes-join`: pods join the cluster with their service account token.
 *
 * A pod gets its keys before any plugin starts (kubernetes/step.ts). This is the part that runs
 * afterwards. On a sclerotium it certifies other pods, maintains the Secret and the ConfigMap, and
 * forgets departed pods. A worker never calls the API server from here.
 */
import { definePlugin, type Plugin } from "../../../core/mod.ts";
import { apiPermissions } from "../../shared/kubernetes/config.ts";
import { enrolment, enrolmentNeeds, serveEnrolment } from "./enrolment/service.ts";
import { apiNamespace, JoinApi } from "./kubernetes/api.ts";
import { joinConfig } from "./kubernetes/config.ts";
import { Departures } from "./kubernetes/departures.ts";
import { KubernetesSource } from "./kubernetes/source.ts";

/** The `kubernetes-join` plugin. */
const plugin: Plugin<object> = definePlugin({
  name: "kubernetes-join",
  summary: "Lets pods join with their service account token, and forgets pods that are gone.",
  provides: enrolment,
  needs: enrolmentNeeds,
  config: joinConfig,
  permissions({ api, tokenPath }) {
    const needed = apiPermissions(api);
    return {
      ...needed,
      net: true,
      read: needed.read === true || [...needed.read ?? [], tokenPath],
    };
  },
  async setup(scope) {
    const { config, needs: { settings: { id, baseDir }, groups, holders }, host, own } = scope;
    const api = own(new JoinApi(host, config.api, baseDir));
    await serveEnrolment(scope, {
      source: new KubernetesSource(host, api, config, baseDir),
      installation: `${await apiNamespace(config.api, baseDir)}/${config.service}`,
      intervalMs: config.interval,
      isRootOffline: config.offlineRoot,
      sweeper: (roster) => new Departures({ host, api, self: id, roster, groups, holders }),
    });
    return {};
  },
});
export default plugin;
