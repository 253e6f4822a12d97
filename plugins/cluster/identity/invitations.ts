/**
 * The `invitations` plugin: creates join tokens, and certifies the machines that present them.
 *
 * A token is known only to the full node that created it, and contains that node's addresses.
 * protocols/joining describes the exchange and why it resists interception. Invitations and their
 * uses are stored in a database (invitations/store.ts) before anything is signed.
 * invitations/join_server.ts accepts the joining machines.
 */
import { idProblem, isNodeId, nodeTypes } from "@mycnet/protocols/identity";
import { formatToken, tokenLimits } from "@mycnet/protocols/joining/token";
import type { X509Certificate } from "node:crypto";
import { z } from "zod";
import {
  adminRoutes,
  bindMethods,
  type Credentials,
  databases,
  definePlugin,
  emptyConfig,
  gossipKeys,
  healthSources,
  type Host,
  type Identity,
  identity,
  type Invitation,
  type InvitationOptions,
  type Invitations,
  invitations,
  type Issuer,
  issuer,
  joinAcceptors,
  live,
  memberState,
  memberStates,
  messenger,
  MycnetError,
  option,
  type OptionRules,
  parseHostPort,
  type Peers,
  peers,
  type Plugin,
  type Policy,
  policy,
  requiredDuration,
  settings,
  stringUpTo,
  validateOptions,
} from "../../../core/mod.ts";
import { json } from "../../shared/http/problem.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { nodePaths, readTextIfExists } from "../../shared/storage/state_files.ts";
import { checkChain, tagsProblem } from "../../shared/certificates/chain.ts";
import { authorityHash, parsePem } from "../../shared/certificates/credentials.ts";
import { lastNames, lastNamesOf } from "../../shared/certificates/last_names.ts";
import { checkDatabaseFormat } from "../../shared/storage/formats.ts";
import { enrollers } from "./enrolment/slots.ts";
import { issuedGrants } from "./renewal/grants.ts";
import { KnownGrants } from "./invitations/known_grants.ts";
import { InvitationStore } from "./invitations/store.ts";
import { removedBearer } from "./invitations/void_tokens.ts";
import { defaultType, requireConfined } from "./invitations/terms.ts";
import { typedGroup, typedRoute } from "../../shared/http/router.ts";

const life = { minMs: 60_000, maxMs: 366 * 86_400_000 };
const maxUses = 10_000;
const optionRules: OptionRules<InvitationOptions> = {
  type: option.delegated,
  node: option.delegated,
  uses: option.delegated,
  lifeMs: option.delegated,
  tags: option.delegated,
  trusted: option.boolean,
  addresses: option.delegated,
};
/** Maximum other full nodes that a joiner gets as seeds. It finds the rest through any of them. */
const maxOthers = 4;

const joinServerModule = lazyModule(() => import("./invitations/join_server.ts"));

/** The invitations plugin. */
const plugin: Plugin<Invitations> = definePlugin({
  name: "invitations",
  summary: "Lets machines join the cluster with a token (`mycnet invite`, `mycnet join`).",
  provides: invitations,
  needs: {
    settings,
    identity,
    issuer,
    databases,
    peers,
    messenger,
    policy,
    states: live(memberStates),
    keys: live(gossipKeys),
    enrollers: live(enrollers),
    lastNames: live(lastNames),
    issued: live(issuedGrants),
  },
  config: emptyConfig,
  permissions: () => ({ net: true }),
  async setup({ needs, host, own, contribute }) {
    const { identity, issuer, peers, settings } = needs;
    const format = checkDatabaseFormat(needs.databases, "invitations.db", host.log);
    contribute(healthSources, () => format);
    const store = own(new InvitationStore(needs.databases));
    const made = new NodeInvitations({
      host,
      identity,
      issuer,
      peers,
      store,
      policy: needs.policy,
      grants: own(new KnownGrants({ ...needs, stateDir: settings.stateDir })),
      isAlive: (id) =>
        id === settings.id || peers.link(id) !== undefined ||
        ["alive", "suspect"].includes(memberState(needs.states, id) ?? ""),
    });
    contribute(adminRoutes, invitationRoutes(made));
    // Unauthenticated nodes do not need to join, and nobody can reach a client without a listener.
    const isUnreachable = settings.type === "hyphae" && !settings.bindAddress;
    if (identity.credentials === undefined || isUnreachable) return made;
    const { JoinServer } = await joinServerModule();
    const joinServer = own(
      new JoinServer({
        host,
        identity,
        issuer,
        store,
        enrollers: needs.enrollers,
        async isTaken(id, key) {
          if (id === settings.id) return true;
          const names = lastNamesOf(needs.lastNames, id);
          if (names.length > 0 && names.every((it) => it.key === key)) return false;
          return peers.get(id) !== undefined || memberState(needs.states, id) !== undefined ||
            await readTextIfExists(nodePaths(settings.stateDir, id).node) !== undefined;
        },
        isNamed: (node) => needs.policy.isNamed(node),
        isConfined: (node) => needs.policy.isConfined(node),
        seeds: () => [
          ...peers.addresses.slice(0, 1),
          ...peers.list().filter((it) => it.type === "sclerotia" && it.state === "alive")
            .flatMap((it) => it.addresses.slice(0, 1)).slice(0, maxOthers),
        ],
        gossipKeys: () => [...needs.keys][0]?.keys,
        policy: () => needs.policy.digest === undefined ? undefined : needs.policy.rules,
      }),
    );
    contribute(joinAcceptors, (connection) => joinServer.accept(connection));
    return made;
  },
});
export default plugin;

interface InvitationsDependencies {
  readonly host: Host;
  readonly identity: Identity;
  readonly issuer: Issuer;
  readonly peers: Peers;
  readonly store: InvitationStore;
  readonly policy: Policy;
  readonly grants: KnownGrants;
  readonly isAlive: (id: string) => boolean;
}

class NodeInvitations implements Invitations {
  static {
    bindMethods(this);
  }

  readonly #dependencies: InvitationsDependencies;

  constructor(dependencies: InvitationsDependencies) {
    this.#dependencies = dependencies;
  }

  async invite(options: InvitationOptions = {}): Promise<Invitation & { readonly token: string }> {
    const { host, identity, issuer, peers, store, policy, grants, isAlive } = this.#dependencies;
    validateOptions("invite", options, optionRules);
    const { node, uses = 1, lifeMs = 3_600_000 } = options;
    check({ ...options, uses, lifeMs });
    if (node !== undefined && isAlive(node)) {
      throw new MycnetError("already_exists", `node "${node}" is running`, {
        remedy:
          "Choose another id, or stop that node first. If it has crashed, wait until it is declared failed.",
      });
    }
    await issuer.check();
    const links = peers.addresses.filter((it) => it.startsWith("tls://"));
    const addresses = options.addresses ?? links.map((it) => it.slice("tls://".length));
    if (addresses.length === 0) {
      throw new MycnetError(
        "unavailable",
        "this node does not accept connections, so machines cannot join through it",
        {
          remedy: "Create the invitation on another full node, or set node.bindAddress.",
        },
      );
    }
    const { type, tags } = node === undefined
      ? { type: options.type ?? defaultType(policy, uses), tags: options.tags ?? {} }
      : await grants.rightsOf(node, options.type, options.tags);
    const invited = { id: node ?? "", type, tags };
    if (options.trusted !== true) requireConfined(policy, invited);
    const secret = host.randomBytes(tokenLimits.secretBytes);
    const id = host.randomBytes(tokenLimits.idBytes);
    const expiresAt = Math.ceil((host.wallTime() + lifeMs) / 1000) * 1000;
    const terms = { type, node, uses, expiresAt };
    store.add(id.toHex(), terms, tags, secret, host.wallTime());
    const token = formatToken({
      id,
      secret,
      addresses: addresses.slice(0, tokenLimits.addresses),
      authority: rootHash(identity.credentials!, host.wallTime()),
      type,
      expiresAt,
    });
    const made = { id: id.toHex(), ...terms, tags, revoked: false, joined: [], token };
    if (policy.digest === undefined) return made;
    return { ...made, confined: policy.isConfined(invited) };
  }

  list(): readonly Invitation[] {
    const { store, identity: { removals } } = this.#dependencies;
    const isVoid = ({ id, joined, uses }: Invitation): boolean =>
      joined.length < uses && removedBearer(store, removals, id) !== undefined;
    return store.list().map((it) => isVoid(it) ? { ...it, revoked: true } : it);
  }

  revoke(id: string): Invitation {
    const { store, host } = this.#dependencies;
    const found = store.list().find((it) => it.id === id);
    if (found === undefined) {
      throw new MycnetError("not_found", `unknown token ${JSON.stringify(id)}`, {
        remedy: "`mycnet invite --list` lists the tokens.",
      });
    }
    store.revoke(id);
    host.log.info("Revoked join token", { token: id });
    return { ...found, revoked: true };
  }
}

/** @throws `invalid_argument`, naming the field. */
function check(
  { type, node, uses = 1, lifeMs = life.minMs, tags = {}, addresses }: InvitationOptions,
): void {
  const invalid = (message: string) => new MycnetError("invalid_argument", message);
  if (type !== undefined && !nodeTypes.includes(type)) {
    throw invalid(`type: must be one of ${nodeTypes.join(", ")}`);
  }
  if (node !== undefined && !isNodeId(node)) throw invalid(idProblem("node", node));
  if (!Number.isInteger(uses) || uses < 1 || uses > maxUses) {
    throw invalid(`uses: must be 1 to ${maxUses}`);
  }
  const problem = tagsProblem(tags);
  if (problem !== undefined) throw invalid(problem);
  if (node !== undefined && uses > 1) {
    throw invalid("uses: a token for a specific node can be used only once; omit uses");
  }
  if (!(lifeMs >= life.minMs && lifeMs <= life.maxMs)) {
    throw invalid("lifeMs: must be between one minute and one year");
  }
  if (addresses === undefined) return;
  if (addresses.length < 1 || addresses.length > tokenLimits.addresses) {
    throw invalid(`addresses: must have 1 to ${tokenLimits.addresses} entries`);
  }
  for (const address of addresses) {
    const { host, port } = parseHostPort(address, "addresses");
    if (host === "" || port === 0) {
      throw invalid(`addresses: ${address} must have a host and a non-zero port`);
    }
  }
}

/**
 * The SHA-256 of the public key of this node's root CA. It does not change when the root is
 * renewed.
 */
function rootHash({ certificate, authorities }: Credentials, nowMs: number): Uint8Array {
  const chain = parsePem(certificate, "the certificate").map(({ raw }) => Uint8Array.from(raw));
  const isAbove = (root: X509Certificate) => checkChain(chain, [root], nowMs).ok;
  const root = parsePem(authorities, "the CA certificates").find(isAbove);
  if (root === undefined) {
    throw new MycnetError("identity_invalid", "this node's certificate is not currently valid");
  }
  return Uint8Array.fromHex(authorityHash(root));
}

const bodies = {
  invite: z.strictObject({
    type: z.enum(nodeTypes as ["sclerotia", "rhizomorph", "hyphae"]).optional(),
    id: z.string().optional(),
    uses: z.number().optional(),
    tags: z.record(z.string(), z.string()).optional(),
    trusted: z.boolean().optional(),
    expires: requiredDuration(life).optional(),
    addresses: z.array(stringUpTo(tokenLimits.addressLength)).optional(),
  }),
  revoke: z.strictObject({ token: stringUpTo(64) }),
};

/** Returns the plugin's admin routes. */
export function invitationRoutes(invitations: Invitations) {
  const path = "/api/v1/network/invitations";
  return typedGroup(path, [
    typedRoute("GET", path, {
      summary: "Lists invitations, without their secrets.",
      handler: () => ({ invitations: invitations.list() }),
    }),
    typedRoute("POST", path, {
      summary: "Creates an invitation.",
      body: bodies.invite,
      handler: async ({ body: { id: node, expires, ...rest } }) =>
        json(await invitations.invite({ ...rest, node, lifeMs: expires }), 201),
    }),
    typedRoute("POST", `${path}/revoke`, {
      summary: "Revokes an invitation.",
      body: bodies.revoke,
      handler: ({ body }) => invitations.revoke(body.token),
    }),
  ]);
}
