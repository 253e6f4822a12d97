/** How a plugin reaches the Kubernetes API server: the `api` option, and its defaults in a pod. */
import { z } from "zod";
import { formatHostPort, MycnetError, type Permissions, readEnv } from "../../../core/mod.ts";
import { httpPermissions, serverField } from "../http/client.ts";

/** Where the kubelet mounts a pod's service account. */
export const serviceAccountDir = "/var/run/secrets/kubernetes.io/serviceaccount";

/** A field for the name of a namespace or Service (an RFC 1123 label). */
export const labelField = (example: string): z.ZodString =>
  z.string().regex(
    /^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/,
    `must be a Kubernetes name such as "${example}": at most 63 lower-case letters, digits and "-"`,
  );

/** The value of the `api` option. */
export interface ApiConfig {
  readonly url?: string | undefined;
  readonly tokenPath: string;
  readonly caPath: string;
  readonly namespace?: string | undefined;
}

/** The `api` option. A pod needs none of it. */
export const apiField: z.ZodType<ApiConfig, Partial<ApiConfig> | undefined> = z.strictObject({
  url: serverField("https://10.96.0.1:443")
    .refine((it) => !/^\s*http:/i.test(it), "must be an https:// URL, because it receives a token")
    .optional().describe(
      "The URL of the API server. Default: from KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT.",
    ),
  tokenPath: z.string().min(1).default(`${serviceAccountDir}/token`)
    .describe("Path of the bearer token for the API server. It is read again for each request."),
  caPath: z.string().min(1).default(`${serviceAccountDir}/ca.crt`)
    .describe("Path of the API server's CA certificate (PEM)."),
  namespace: labelField("default").optional()
    .describe("The Kubernetes namespace. Default: the pod's own."),
}).prefault({}).describe("How to reach the Kubernetes API server. The defaults work in a pod.");

/** The API server's origin. @throws `config_invalid` outside a pod, unless `url` is set. */
export function apiOrigin({ url }: ApiConfig): string {
  if (url !== undefined) return new URL(url).origin;
  const host = readEnv("KUBERNETES_SERVICE_HOST");
  const port = Number(readEnv("KUBERNETES_SERVICE_PORT") || 443);
  const origin = host && URL.parse(`https://${formatHostPort(host, port)}`)?.origin;
  if (origin) return origin;
  throw new MycnetError(
    "config_invalid",
    "api.url: KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT name no API server: " +
      "run this node in a pod, or set api.url",
  );
}

/** The permissions that a client with this configuration needs. */
export function apiPermissions({ url, tokenPath, caPath, namespace }: ApiConfig): Permissions {
  const paths = [tokenPath, caPath, namespace ? undefined : `${serviceAccountDir}/namespace`];
  if (url !== undefined) return httpPermissions([url], paths, undefined);
  return {
    ...httpPermissions([], paths, undefined),
    net: true,
    env: ["KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT"],
  };
}
