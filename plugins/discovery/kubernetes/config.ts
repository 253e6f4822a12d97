/** The settings of the `kubernetes` plugin. */
import { z } from "zod";
import { duration } from "../../../core/mod.ts";
import { type ApiConfig, apiField, labelField } from "../../shared/kubernetes/config.ts";

/** The parsed settings. Times are in ms. */
export interface KubernetesConfig {
  readonly service: string;
  readonly port: string | number;
  readonly ownService?: string | undefined;
  readonly pod?: string | undefined;
  readonly zoneTimeout: number;
  readonly api: ApiConfig;
}

/** The variable through which the downward API passes the pod's zone label, if it has one. */
export const zoneVariable = "MYCNET_POD_ZONE";

/** The schema of the settings. */
export const config: z.ZodType<KubernetesConfig> = z.strictObject({
  service: labelField("mycnet").default("mycnet")
    .describe("The Service whose endpoints are the nodes to connect to."),
  port: z.union([labelField("mycnet"), z.int().min(1).max(65_535)]).default("mycnet")
    .describe("The name of the Service's port for links, or the port number to dial."),
  ownService: labelField("mycnet-worker").optional()
    .describe("The Service that lists this pod, from which it reads its zone. Default: service."),
  pod: z.string().min(1).max(253).optional()
    .describe("The name of this pod. Default: the host name, in a pod."),
  zoneTimeout: duration("3s", { maxMs: 60_000 }).describe(
    "How long the start waits for the pod's zone, which becomes node.rack unless that is set.",
  ),
  api: apiField,
}).meta({ "x-remote": ["service", "port", "ownService", "pod", "zoneTimeout"] });
