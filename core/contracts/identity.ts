/**
 * Node identity, peer authentication and authorization.
 *
 * A peer's self-reported id and type are not trusted. Decisions use a {@linkcode Principal} from
 * a TLS-verified certificate, or from the hello on links configured as insecure.
 */
import type { NodeDescription, NodeType, Principal } from "@mycnet/protocols/identity";
import type {
  ActionDetails,
  ActionKind,
  Actor,
  AllowedCaller,
  PolicyRules,
} from "@mycnet/protocols/policy";
import type { Removals } from "@mycnet/protocols/removals";
import { type Topic, topic } from "../kernel/host.ts";
import { type Capability, capability } from "../kernel/plugin.ts";

/** The TLS credentials of a node, as PEM strings. */
export interface Credentials {
  /** The node's certificate, then its intermediates. */
  readonly certificate: string;
  /** The private key of the certificate (PKCS#8). */
  readonly privateKey: string;
  /** The certificate authorities of the cluster. */
  readonly authorities: string;
}

/** A signature with the certificate chain needed to verify it. */
export interface Proof {
  /** The 64-byte Ed25519 signature (RFC 8032). Empty if nodes are unauthenticated. */
  readonly signature: Uint8Array;
  /** The signer's certificate and its intermediates, DER, leaf first. */
  readonly chain: readonly Uint8Array[];
}

/** The result of verifying a proof. */
export type Verdict =
  | {
    readonly ok: true;
    readonly principal: Principal | undefined;
    /** The labels in the signer's certificate. */
    readonly tags?: Readonly<Record<string, string>> | undefined;
    /** The earliest expiry in the certificate chain, in ms since the epoch. */
    readonly expiresAt?: number;
  }
  | {
    readonly ok: false;
    readonly reason: string;
    /** True if rejected for certificate dates or a removal. Another node may still accept it. */
    readonly lapsed?: boolean;
  };

/** The identity of this node. */
export interface Identity {
  /**
   * The description that this node sends in every handshake. The object is updated in place; see
   * {@linkcode selfChanged}. Its generation increases with every process start.
   */
  readonly self: NodeDescription;
  /**
   * Raises this node's generation above one that peers remember, to recover from a wrong clock.
   * Only a process that has just joined, or not yet joined, does so. A long-running one has really
   * been superseded by a newer incarnation, and must yield.
   * @param isRival true if that generation belongs to a process that is gone, or to a machine with
   * a weaker claim to the id. This node never yields to those. Default false.
   * @returns false if this node must yield, or if the generation is more than ten years ahead.
   */
  surpass(generation: number, isRival?: boolean): boolean;
  /** The certificate, key and CA certificates. Undefined if nodes are unauthenticated. */
  readonly credentials: Credentials | undefined;
  /** Calls back when the credential files have changed and were parsed successfully. */
  onCredentials(changed: (credentials: Credentials) => void): Disposable;
  /** Signs with the node's key. */
  sign(bytes: Uint8Array): Proof;
  /** Verifies a proof against the cluster's CAs. `principal` is undefined if unauthenticated. */
  verify(bytes: Uint8Array, proof: Proof): Verdict;
  /** The node's subfolder of the state folder. Absent if it has none, as in the simulator. */
  readonly dir?: string | undefined;
  /** The removed nodes that this node knows of. {@linkcode nodesRemoved} reports new ones. */
  readonly removals: Removals;
}

/** Emitted with the ids of nodes that were removed from the cluster. */
export const nodesRemoved: Topic<readonly string[]> = topic("identity.nodes_removed");

/** Emitted when a full node rejects this node because it was removed from the cluster. */
export const refusedAsRemoved: Topic<void> = topic("identity.refused_as_removed");

/** Emitted when {@linkcode Identity.self} changes. Peers learn of it with their next link. */
export const selfChanged: Topic<void> = topic("identity.self_changed");

/** The capability token of {@linkcode Identity}. */
export const identity: Capability<Identity> = capability("identity");

// Policy: the messages that other nodes may send to this one, and the services that they may serve.
// Code that acts on another node's request checks the policy first.

/** The authorization policy of one node. */
export interface Policy {
  /** Increases whenever earlier decisions may have become invalid. */
  readonly revision: number;
  /** Identifies the rules, if any of them confines nodes. */
  readonly digest?: string | undefined;
  /** The configured rules. Absent if the provider decides in another way. */
  readonly rules?: PolicyRules | undefined;
  /** True if a node has only what rules grant it. */
  isConfined(who: Actor): boolean;
  /** True for this node. */
  isSelf(who: Actor): boolean;
  /** True if a rule or a list of callers names this id, and could match such a node. */
  isNamed(who: Actor): boolean;
  /**
   * Checks whether a node may perform an action.
   * @param who the node, as authenticated by a handshake or a signature. A link's `peer` carries
   * its tags, and a copy of it does not.
   * @param what see `NodePermissions.decide`.
   * @returns the reason for denial, or undefined if the action is allowed.
   */
  refusal(who: Actor, act: ActionKind, what: string, details?: ActionDetails): string | undefined;
  /** Checks like `refusal`, and logs a denial. */
  check(who: Actor, act: ActionKind, what: string, details?: ActionDetails): string | undefined;
  /**
   * Checks like `refusal`, and logs a denial.
   * @throws `permission_denied`, which a service's handler passes on to its caller.
   */
  demand(who: Actor, act: ActionKind, what: string, details?: ActionDetails): void;
  /**
   * Lets a confined node send one message or byte stream without a rule, until disposed. Use it for
   * an answer that this node has asked for, with a name that only that request knows.
   * @param name as in a rule's `send`, such as `bulk.data/report.1f3a`.
   */
  allowAnswer(node: string, name: string): Disposable;
  /** Returns the configured callers of a local service. Undefined: its `allow` option applies. */
  callers(service: string): readonly AllowedCaller[] | undefined;
  /**
   * Counts a denial and logs it, with rate limiting.
   * @param remedy the suggested fix, if it is not a change to the policy configuration.
   */
  refused(who: Actor, act: ActionKind, what: string, reason: string, remedy?: string): void;
}

/** The capability token of {@linkcode Policy}. */
export const policy: Capability<Policy> = capability("policy");

/** Emitted when the policy changes. */
export const policyChanged: Topic<Policy> = topic("policy.changed");

// Authenticators: custom admission checks for links, in addition to certificates.

/** A node that is requesting a link. */
export interface Applicant {
  /** The node's own description, confirmed by its certificate if the link has one. */
  readonly node: NodeDescription;
  /** True if a certificate proves the identity; false on an unauthenticated transport. */
  readonly verified: boolean;
  /** The remote address of the connection. */
  readonly remoteAddress: string;
  /** The proof presented by the peer's authenticator of the same id, if any. */
  readonly proof: string | undefined;
}

/**
 * A custom admission check for links, run on both ends after all built-in checks. It also supplies
 * the proof that the peer checks. If a node has several, all must accept.
 */
export interface Authenticator {
  /**
   * The plugin's instance id, which pairs the authenticators of both ends; at most 63 characters.
   */
  readonly id: string;
  /**
   * Returns the proof to present, if any; at most 4096 characters. It is called for each link, and
   * sent only to nodes whose certificate this node accepts.
   */
  present?(): string | undefined;
  /**
   * Checks a peer synchronously.
   * @returns the reason for rejection, which is sent to the peer, or undefined to accept.
   */
  refuse(applicant: Applicant): string | undefined;
}

/** The capability token of {@linkcode Authenticator}. A node may have several providers. */
export const authenticator: Capability<Authenticator> = capability("authenticator");

// The issuer: a full node signs certificates with its intermediate CA, below the cluster's root.

/** A request for a node certificate. */
export interface CertificateRequest {
  /** The node's id. */
  readonly id: string;
  /** The node type to certify. */
  readonly type: NodeType;
  /** The node's Ed25519 public key, as DER-encoded SPKI. */
  readonly publicKey: Uint8Array;
  /** Up to 32 subject alternative names (DNS or IP) in addition to loopback. Default none. */
  readonly names?: readonly string[];
  /** The number of removals of this id recorded in the current certificate. Default 0. */
  readonly removals?: number;
  /** Labels to include in the certificate, at most 16. Default none. */
  readonly tags?: Readonly<Record<string, string>> | undefined;
  /** The current certificate's claim to the id. Default: the claim of a newly assigned id. */
  readonly claim?: number | undefined;
  /**
   * Allows an id that belongs to another key, because the requester proved to be that node or an
   * operator approved it. Default false.
   */
  readonly replace?: boolean;
}

/** A new certificate. */
export interface IssuedCertificate {
  /** The contents of `cert.pem`: the node's certificate, then the intermediate CA's. */
  readonly certificate: string;
  /** The contents of `ca.pem`: the cluster's root CA certificates. */
  readonly authorities: string;
  /** The earlier expiry of the two certificates, in ms since the epoch. */
  readonly validUntil: number;
}

/** An issuer's record of a node that it certified. */
export interface CertifiedNode {
  /** The node's id. */
  readonly id: string;
  /** The node type in its latest certificate. */
  readonly type: NodeType;
  /** SHA-256 of its public key (SPKI, DER), lower-case hexadecimal. */
  readonly key: string;
  /** SHA-256 of the public key of the signing intermediate CA. */
  readonly authority: string;
  /** When the last certificate for that key expires, in ms since the epoch. */
  readonly validUntil: number;
}

/** Issues certificates to nodes of this cluster. */
export interface Issuer {
  /**
   * Checks that this node can issue certificates now.
   * @returns the expiry of its intermediate CA, in ms since the epoch.
   * @throws `unavailable` if it has no intermediate CA or cannot record issuance;
   * `identity_invalid` if the CA is damaged, expired or not signed by the root.
   */
  check(): Promise<number>;
  /**
   * Issues a certificate. The node and expiry are recorded on disk before signing. Repeating a
   * request issues a new certificate for the same key.
   * @throws as `check`; `invalid_argument`, naming the field; `already_exists` if the id belongs to
   * another key; `overloaded` if the issuance record is full.
   */
  issue(request: CertificateRequest): Promise<IssuedCertificate>;
  /** Lists the nodes that this node has certified, with expiry dates. @throws `unavailable`. */
  issued(): readonly CertifiedNode[];
}

/** The capability token of {@linkcode Issuer}. Every node has one, but only full nodes can sign. */
export const issuer: Capability<Issuer> = capability("issuer");

// Removal of nodes from the cluster.

/** The effects that removing a node would have. */
export interface RemovalPlan {
  /** The node's id. */
  readonly id: string;
  /** The node's type, or undefined for an unknown node. */
  readonly type: NodeType | undefined;
  /** True if the node was already removed and its id has not been reused. */
  readonly isRemoved: boolean;
  /** The nodes known to have certificates issued by this node. */
  readonly certified: readonly { readonly id: string; readonly type: NodeType }[];
}

/** Options of a removal. */
export interface RemoveOptions {
  /**
   * Also rejects the nodes that it certified, e.g. after a compromise. Default false: the currently
   * known ones stay, and get new certificates from other full nodes.
   */
  readonly certified?: boolean;
  /** Allows removing an unknown id. Default false, to catch typos. */
  readonly unknown?: boolean;
}

/** The result of removing a node. */
export interface RemovalResult extends RemovalPlan {
  /** The other nodes that confirmed the removal. */
  readonly told: readonly string[];
  /** The nodes that did not respond. They learn of the removal with their next link. */
  readonly silent: readonly string[];
  /** Why the removal could not be saved here. After a restart, this node relearns it from peers. */
  readonly problem?: string;
}

/** Removes nodes from the cluster. */
export interface NodeRemoval {
  /** Previews what {@linkcode NodeRemoval.remove} would do. */
  plan(id: string): RemovalPlan;
  /**
   * Permanently removes a node: all nodes reject its certificate, even after restarts, and the
   * gossip key is rotated. A newly invited machine may reuse its id.
   * @throws `invalid_argument` for this node's own id; `unknown_peer`; `permission_denied` if this
   * is not a full node; `overloaded`.
   */
  remove(id: string, options?: RemoveOptions): Promise<RemovalResult>;
}

/** The capability token of {@linkcode NodeRemoval}. */
export const nodeRemoval: Capability<NodeRemoval> = capability("removal");

// Invitations: a machine joins the cluster with only a token.

/** Options of a join token. */
export interface InvitationOptions {
  /**
   * The node type that joining machines get. Default: that of a known `node`, or `"sclerotia"`. It
   * is required for several machines, and for a new node if the policy confines any nodes.
   */
  readonly type?: NodeType | undefined;
  /**
   * The id that the joining machine gets; it may replace a former node. Default: its own choice.
   */
  readonly node?: string | undefined;
  /** How many machines may join with it, 1 to 10,000. Default 1. */
  readonly uses?: number | undefined;
  /** The token's lifetime in ms, from one minute to one year. Default one hour. */
  readonly lifeMs?: number | undefined;
  /**
   * Up to 16 labels for the joining nodes' certificates, for use in policies. Default: those of a
   * known `node`, or none. `{}` clears them.
   */
  readonly tags?: Readonly<Record<string, string>> | undefined;
  /**
   * Invites a node although no rule confines it. A client needs this, and so does a worker if the
   * policy confines any nodes. Default false.
   */
  readonly trusted?: boolean | undefined;
  /** Up to 4 `host:port` addresses to join through. Default: the advertised link addresses. */
  readonly addresses?: readonly string[] | undefined;
}

/** A machine that has joined. */
export interface JoinedNode {
  /** The node id that it joined with. */
  readonly id: string;
  /** SHA-256 of its public key (SPKI, DER), lower-case hexadecimal. */
  readonly key: string;
  /** The wall-clock time of its first join request, in ms. */
  readonly at: number;
}

/** An invitation, without its secret. */
export interface Invitation {
  /** The invitation id: eight hexadecimal digits. */
  readonly id: string;
  /** The node type that joining machines get. */
  readonly type: NodeType;
  /** The node id that the token is restricted to, if any. */
  readonly node?: string | undefined;
  /** The labels that joining nodes get, if any. */
  readonly tags?: Readonly<Record<string, string>> | undefined;
  /** How many machines may join with it. */
  readonly uses: number;
  /** The expiry, as wall-clock time in ms. */
  readonly expiresAt: number;
  /** True if the token has been revoked. */
  readonly revoked: boolean;
  /** The nodes that joined with it, oldest first. */
  readonly joined: readonly JoinedNode[];
  /** Whether the policy confines its nodes. Only on a new token, under a rule with `only`. */
  readonly confined?: boolean | undefined;
}

/** Manages join tokens. A token is valid only at the node that created it. */
export interface Invitations {
  /**
   * Creates a join token. Its secret cannot be retrieved later.
   * @throws `invalid_argument`; `unavailable` if this node cannot issue certificates or has no
   * database; `already_exists` if `node` is alive; `overloaded` if 1000 tokens are active.
   */
  invite(options?: InvitationOptions): Promise<Invitation & { readonly token: string }>;
  /** Lists active invitations and those of the last 30 days, newest first. */
  list(): readonly Invitation[];
  /** Revokes a token. Nodes that already joined with it stay. @throws `not_found`. */
  revoke(id: string): Invitation;
}

/** The capability token of {@linkcode Invitations}. */
export const invitations: Capability<Invitations> = capability("invitations");
