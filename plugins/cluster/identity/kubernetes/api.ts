/** The requests of `kubernetes-join` to the API server. Each failure is retryable, and has a remedy. */
import { type Host, MycnetError, textOf } from "../../../../core/mod.ts";
import { readSecret } from "../../../shared/http/client.ts";
import { KubeClient } from "../../../shared/kubernetes/client.ts";
import { type ApiConfig, serviceAccountDir } from "../../../shared/kubernetes/config.ts";
import { statusOf } from "../../../shared/kubernetes/status.ts";
import type { KubeObject } from "../../../shared/kubernetes/types.ts";

/** The resources that are read by name. */
export type Resource = "secrets" | "configmaps" | "pods" | "statefulsets";

/** The parts of a Pod that are read. */
export interface Pod extends KubeObject {
  readonly spec?: {
    readonly containers?: readonly {
      readonly ports?: readonly { readonly name?: string; readonly containerPort: number }[];
    }[];
  };
  readonly status?: { readonly phase?: string; readonly podIP?: string };
}

/** The configured namespace, or the pod's own. @throws `config_invalid` outside a pod. */
export async function apiNamespace({ namespace }: ApiConfig, baseDir: string): Promise<string> {
  const path = `${serviceAccountDir}/namespace`;
  return namespace ??
    (await readSecret({ fields: ["api.namespace", ""], path, env: undefined, baseDir }))!;
}

/** A client that is opened on first use, so that a node with keys starts without one. */
export class JoinApi implements AsyncDisposable {
  readonly #open: () => Promise<KubeClient>;
  #client: Promise<KubeClient> | undefined;

  constructor(host: Host, config: ApiConfig, baseDir: string) {
    this.#open = () => KubeClient.open(host, config, baseDir);
  }

  /**
   * Sends a request.
   * @param permission the verb and resource that RBAC must allow, for the remedy.
   * @throws `unavailable`; `config_invalid` if the `api` option is wrong.
   */
  async call<T>(permission: string, request: (client: KubeClient) => Promise<T>): Promise<T> {
    const client = await (this.#client ??= this.#open().catch((error) => {
      this.#client = undefined;
      throw error;
    }));
    try {
      return await request(client);
    } catch (cause) {
      const remedy = statusOf(cause) === 403
        ? `Add an RBAC rule that lets the pod's service account ${permission}.`
        : "Check that the Kubernetes API server is up, and that the pod can reach it.";
      throw new MycnetError("unavailable", `cannot ${permission}: ${textOf(cause)}`, {
        cause,
        remedy,
      });
    }
  }

  /** Reads the current state of an object, never a cached one. Undefined: it does not exist. */
  get<T>(resource: Resource, name: string, signal: AbortSignal): Promise<T | undefined> {
    return this.call(
      `get ${resource} "${name}"`,
      (client) => client.get<T>(pathOf(client, resource, name), signal).catch(unless(404)),
    );
  }

  /** Replaces an object. Returns false if it has changed since it was read. */
  update(resource: Resource, object: KubeObject, signal: AbortSignal): Promise<boolean> {
    const name = object.metadata.name!;
    return this.call(`update ${resource} "${name}"`, async (client) => {
      const path = pathOf(client, resource, name);
      return await client.update(path, object, signal).catch(unless(409)) !== undefined;
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    (await this.#client?.catch(() => undefined))?.[Symbol.dispose]();
  }
}

function pathOf({ namespace }: KubeClient, resource: Resource, name: string): string {
  const group = resource === "statefulsets" ? "/apis/apps/v1" : "/api/v1";
  return `${group}/namespaces/${namespace}/${resource}/${encodeURIComponent(name)}`;
}

const unless = (status: number) => (error: unknown): undefined => {
  if (statusOf(error) !== status) throw error;
};
