/** Kubernetes as a source of trust: TokenReview, a Secret for the root, a ConfigMap for the CA. */
import { formatHostPort, type Host, MycnetError } from "../../../../core/mod.ts";
import { readSecret } from "../../../shared/http/client.ts";
import { withQuery } from "../../../shared/kubernetes/client.ts";
import {
  type EndpointSlice,
  endpointSlicesPath,
  type KubeObject,
} from "../../../shared/kubernetes/types.ts";
import {
  rootEntries,
  type RootFiles,
  type TrustSource,
  type Versioned,
  type Workload,
} from "../enrolment/trust_source.ts";
import type { JoinApi, Pod } from "./api.ts";
import type { JoinConfig } from "./config.ts";
import {
  accountTag,
  claimsOf,
  podNameProblem,
  reviewedWorkload,
  type ReviewStatus,
} from "./token.ts";

/** The name of the port for links, in the Service and in the pods. */
const portName = "mycnet";
const tokenField = "plugins.kubernetes-join.tokenPath";

type DataObject = KubeObject & { readonly data?: Readonly<Record<string, string>> };

/** The {@linkcode TrustSource} of a pod. */
export class KubernetesSource implements TrustSource {
  readonly method = "kubernetes";
  readonly places: TrustSource["places"];
  readonly #host: Host;
  readonly #api: JoinApi;
  readonly #config: JoinConfig;
  readonly #baseDir: string;

  constructor(host: Host, api: JoinApi, config: JoinConfig, baseDir: string) {
    this.#host = host;
    this.#api = api;
    this.#config = config;
    this.#baseDir = baseDir;
    this.places = {
      root: `the Secret "${config.secret}"`,
      authorities: `the ConfigMap "${config.configMap}"`,
    };
  }

  async credential(): Promise<string> {
    const { tokenPath: path } = this.#config;
    const baseDir = this.#baseDir;
    return (await readSecret({ fields: [tokenField, ""], path, env: undefined, baseDir }))!;
  }

  async claim(): Promise<Workload> {
    const { tokenPath: path, accounts, audience } = this.#config;
    const { account, pod } = claimsOf(await this.credential()) ?? {};
    if (account === undefined || pod === undefined) {
      throw new MycnetError("config_invalid", `${tokenField}: ${path} is not the token of a pod`, {
        remedy: `Mount a projected service account token with the audience "${audience}" there.`,
      });
    }
    const problem = podNameProblem(pod);
    if (problem !== undefined) {
      throw new MycnetError("config_invalid", problem, { remedy: "Give the pod a shorter name." });
    }
    // For an account that this pod's configuration does not list, the sclerotia decide.
    const type = Object.hasOwn(accounts, account) ? accounts[account] : "rhizomorph";
    return { id: pod, type, tags: { [accountTag]: account } };
  }

  async verify(
    { credential: token }: { credential: string },
    signal: AbortSignal,
  ): Promise<Workload> {
    if (claimsOf(token) === undefined) {
      throw new MycnetError("permission_denied", "the token is not a service account's");
    }
    const review = {
      apiVersion: "authentication.k8s.io/v1",
      kind: "TokenReview",
      spec: { token, audiences: [this.#config.audience] },
    };
    const path = `/apis/${review.apiVersion}/tokenreviews`;
    const { status = {}, namespace } = await this.#api.call(
      "create tokenreviews",
      async (client) => ({
        status: (await client.create<{ status?: ReviewStatus }>(path, review, signal)).status,
        namespace: client.namespace,
      }),
    );
    // The reason is logged, and a webhook authenticator may quote the token in it.
    const error = status.error?.replaceAll(token, "[token]");
    return reviewedWorkload({ ...status, error }, namespace, this.#config);
  }

  async root(signal: AbortSignal): Promise<Versioned<RootFiles>> {
    const { data, write } = await this.#read("secrets", this.#config.secret, signal);
    const decode = (text: string) => new TextDecoder().decode(Uint8Array.fromBase64(text));
    const encode = (text: string) => new TextEncoder().encode(text).toBase64();
    const convert = (files: RootFiles, by: (text: string) => string) =>
      Object.fromEntries(
        rootEntries.flatMap((name) => files[name] ? [[name, by(files[name])]] : []),
      );
    return { value: convert(data, decode), replace: (files) => write(convert(files, encode)) };
  }

  async authorities(signal: AbortSignal): Promise<Versioned<string>> {
    const { data, write } = await this.#read("configmaps", this.#config.configMap, signal);
    return {
      value: data["ca.pem"]?.trim() ? data["ca.pem"] : "",
      replace: (pem) => write({ "ca.pem": pem }),
    };
  }

  async issuers(self: string, signal: AbortSignal): Promise<readonly string[]> {
    const { items } = await this.#api.call(
      "list endpointslices",
      (client) =>
        client.list<EndpointSlice>(
          endpointSlicesPath(client.namespace, this.#config.service),
          signal,
        ),
    );
    const found = items.flatMap(({ ports, endpoints }) => {
      const port = (ports?.find((it) => it.name === portName) ?? ports?.[0])?.port;
      if (port === undefined) return [];
      return (endpoints ?? []).filter((it) => it.targetRef?.name !== self).map((it) => {
        // `serving` is the pod's readiness, even if the Service publishes pods that are not ready.
        const isDoubtful = it.conditions?.serving === false || it.conditions?.terminating === true;
        const order = this.#host.random() + (isDoubtful ? 1 : 0);
        return { address: formatHostPort(it.addresses[0], port), order };
      });
    });
    return [...new Set(found.sort((a, b) => a.order - b.order).map((it) => it.address))];
  }

  async running(self: string, signal: AbortSignal): Promise<readonly string[]> {
    const addresses: string[] = [];
    const accounts = Object.entries(this.#config.accounts)
      .sort(([, a], [, b]) => Number(b === "sclerotia") - Number(a === "sclerotia"));
    for (const [account] of accounts) {
      const fieldSelector = `spec.serviceAccountName=${account},status.phase=Running`;
      const { items } = await this.#api.call("list pods", (client) => {
        const path = withQuery(`/api/v1/namespaces/${client.namespace}/pods`, { fieldSelector });
        return client.list<Pod>(path, signal);
      });
      for (const { metadata, spec, status } of items) {
        const port = spec?.containers?.flatMap((it) => it.ports ?? []).find((it) =>
          it.name === portName
        );
        if (metadata.name === self || !status?.podIP || port === undefined) continue;
        addresses.push(formatHostPort(status.podIP, port.containerPort));
      }
    }
    return addresses;
  }

  /** Reads an object's data, with a write that keeps its other entries. */
  async #read(resource: "secrets" | "configmaps", name: string, signal: AbortSignal) {
    const object = await this.#api.get<DataObject>(resource, name, signal);
    if (object === undefined) {
      const place = resource === "secrets" ? this.places.root : this.places.authorities;
      throw new MycnetError("unavailable", `${place} does not exist`, {
        remedy: "Restore it from a backup, or apply the manifest, which creates it empty.",
      });
    }
    const { data = {} } = object;
    const write = (entries: Readonly<Record<string, string>>) => {
      const next: DataObject = { ...object, data: { ...data, ...entries } };
      return this.#api.update(resource, next, signal);
    };
    return { data, write };
  }
}
