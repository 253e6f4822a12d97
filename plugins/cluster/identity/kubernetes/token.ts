/** Reads the claims of service account tokens, and interprets their TokenReview results. */
import { isNodeId } from "@mycnet/protocols/identity";
import { jsonFields, MycnetError } from "../../../../core/mod.ts";
import type { Workload } from "../enrolment/trust_source.ts";
import type { JoinConfig } from "./config.ts";

/** The certificate tag with the pod's service account. */
export const accountTag = "service-account";

/** The `status` of a TokenReview (`authentication.k8s.io/v1`). */
export interface ReviewStatus {
  readonly authenticated?: boolean;
  readonly audiences?: readonly string[];
  readonly error?: string;
  readonly user?: {
    readonly username?: string;
    readonly extra?: Readonly<Record<string, readonly string[]>>;
  };
}

/** Reads a token's claims without verifying them. Undefined: it is no service account token. */
export function claimsOf(
  token: string,
): { readonly account: string; readonly pod: string | undefined } | undefined {
  const payload = /^[\w-]+\.([\w-]+)\.[\w-]+$/.exec(token)?.[1];
  if (payload === undefined) return undefined;
  try {
    const text = new TextDecoder().decode(
      Uint8Array.fromBase64(payload, { alphabet: "base64url" }),
    );
    const { serviceaccount, pod } = Object(jsonFields(text)["kubernetes.io"]);
    if (typeof serviceaccount?.name !== "string") return undefined;
    return {
      account: serviceaccount.name,
      pod: typeof pod?.name === "string" ? pod.name : undefined,
    };
  } catch {
    return undefined;
  }
}

/** Why a pod's name cannot be a node id; undefined if it can. */
export function podNameProblem(pod: string): string | undefined {
  const { length } = pod;
  if (isNodeId(pod)) return undefined;
  return `the pod's name has ${length} characters, but a node id has at most 63`;
}

/** Decides which node the bearer of a reviewed token is. @throws `permission_denied`. */
export function reviewedWorkload(
  { authenticated, audiences, error, user }: ReviewStatus,
  namespace: string,
  { audience, accounts }: Pick<JoinConfig, "audience" | "accounts">,
): Workload {
  const deny = (message: string, remedy: string) =>
    new MycnetError("permission_denied", message, { remedy });
  const project = `Mount a projected service account token with the audience "${audience}".`;
  if (authenticated !== true) {
    throw deny(
      `Kubernetes rejected the token: ${error?.slice(0, 300) ?? "no reason given"}`,
      project,
    );
  }
  // An authenticator that ignores audiences accepts the token, and lists none.
  if (!audiences?.includes(audience)) {
    throw deny(`the token is not for the audience "${audience}"`, project);
  }
  const [, from, account] = /^system:serviceaccount:([^:]+):([^:]+)$/.exec(user?.username ?? "") ??
    [];
  if (account === undefined) throw deny("the token is not a service account's", project);
  if (from !== namespace) {
    throw deny(
      `the token is from the namespace "${from}", which is not this cluster's`,
      "Run the pod in the namespace of the sclerotia.",
    );
  }
  if (!Object.hasOwn(accounts, account)) {
    throw deny(
      `the service account "${account}" may not join`,
      "Add it to plugins.kubernetes-join.accounts on the sclerotia, or use an account listed there.",
    );
  }
  const pod = user?.extra?.["authentication.kubernetes.io/pod-name"]?.[0];
  if (pod === undefined) throw deny("the token is not bound to a pod", project);
  const problem = podNameProblem(pod);
  if (problem !== undefined) throw deny(problem, "Give the pod a shorter name.");
  return { id: pod, type: accounts[account], tags: { [accountTag]: account } };
}
