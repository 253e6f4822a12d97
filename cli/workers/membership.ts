/** Makes a worker join and leave the cluster, as `mycnet join` and `mycnet leave` do. */
import { type JoinToken, parseToken } from "@mycnet/protocols/joining";
import { MycnetError, textOf, unquote } from "../../core/mod.ts";
import { openJoiningFolder } from "../../plugins/cluster/identity/joined.ts";
import { validUntil } from "../../plugins/shared/certificates/chain.ts";
import { parsePem } from "../../plugins/shared/certificates/credentials.ts";
import { fetchWithSystemRoots } from "../../plugins/shared/http/system_roots.ts";
import {
  clusterPaths,
  nodePaths,
  readTextIfExists,
} from "../../plugins/shared/storage/state_files.ts";
import { AdminClient, type adminOptions } from "../admin_client.ts";
import type { CommandContext } from "../command.ts";
import { leave } from "../commands/maintenance/leave.ts";
import type { CliIo } from "../io.ts";
import { askToJoin } from "../joining/ask.ts";
import type { LocalWorker } from "./folders.ts";

type Context = Omit<CommandContext, "options">;

/** A node on this machine. */
interface LocalNode {
  readonly id: string;
  readonly stateDir: string;
}

/** Returns the context of a command that is directed at a node. */
function contextAt(
  context: Context,
  { id, stateDir }: LocalNode,
): CommandContext<typeof adminOptions> {
  const env = (name: string) => name === "MYCNET_ADMIN" ? undefined : context.io.env(name);
  const unset = { admin: undefined, token: undefined, config: undefined };
  return {
    ...context,
    io: Object.assign(Object.create(context.io), { env }),
    options: { ...unset, node: id, "state-dir": stateDir },
  };
}

/** True unless a worker has finished a join, and its certificate is still valid. */
export async function needsKeys({ id, stateDir }: LocalWorker, nowMs: number): Promise<boolean> {
  const path = nodePaths(stateDir, id).certificate;
  const certificate = await readTextIfExists(path);
  if (certificate === undefined) return true;
  if (await readTextIfExists(clusterPaths(stateDir).cluster) === undefined) return true;
  return validUntil(parsePem(certificate, path)[0]) < nowMs;
}

/** Returns the token for workers that no full node is beside. @throws `usage`. */
export function givenToken(io: CliIo, { id }: LocalWorker): JoinToken {
  const refusal = (problem: string): MycnetError =>
    new MycnetError("usage", `--workers: "${id}" needs an invitation, but ${problem}`, {
      remedy: "Run `mycnet invite --type rhizomorph --uses <count>` on a full node, and put its " +
        "token in MYCNET_JOIN_TOKEN here.",
    });
  const text = unquote(io.env("MYCNET_JOIN_TOKEN") ?? "");
  if (text === "") throw refusal("this node is no full node, and MYCNET_JOIN_TOKEN is not set");
  let token: JoinToken;
  try {
    token = parseToken(text);
  } catch (error) {
    throw refusal(`MYCNET_JOIN_TOKEN is invalid: ${textOf(error)}`);
  }
  if (token.type !== "rhizomorph") throw refusal(`MYCNET_JOIN_TOKEN is for a ${token.type}`);
  return token;
}

/**
 * Has the full node beside a worker invite it. The worker is trusted, as it runs the same program
 * as the same user.
 * @param address where the worker reaches the node.
 */
export async function invite(
  context: Context,
  node: LocalNode,
  address: string | undefined,
  { id }: LocalWorker,
): Promise<JoinToken> {
  const client = await AdminClient.open(contextAt(context, node));
  const addresses = address === undefined ? undefined : [address];
  const { token } = await client.call("POST /api/v1/network/invitations", {
    body: { type: "rhizomorph", id, trusted: true, expires: "5m", addresses },
  });
  return parseToken(token);
}

/** Gets a worker's certificate, or renews an expired one. It can be repeated after any failure. */
export async function joinWith(
  { runtime, signal }: Context,
  token: JoinToken,
  { id, stateDir }: LocalWorker,
): Promise<void> {
  using folder = await openJoiningFolder(stateDir, token, runtime.host, id);
  if (folder.joined !== undefined) return;
  const { privateKey, expired } = folder;
  const wish = { id, exact: true, expired: expired?.certificate, privateKey, unanswered: 0 };
  using session = await askToJoin(token, wish, { runtime, signal });
  await folder.settle(session.grant);
  await folder.finish();
}

/** Has a worker hand over its data and stop. @throws if it is still starting, or may not leave. */
export async function askToLeave(context: Context, worker: LocalWorker): Promise<void> {
  const atWorker = contextAt(context, worker);
  // Until its application has started, a worker does not know all that it hosts.
  const { address } = await AdminClient.open(atWorker);
  const response = await fetchWithSystemRoots(`${address}/readyz`, { signal: context.signal });
  await response.body?.cancel();
  if (!response.ok) throw new MycnetError("node_unreachable", "it is not ready yet");
  await leave.run({ ...atWorker, positionals: [worker.id] });
}
