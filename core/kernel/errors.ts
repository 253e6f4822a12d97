/**
 * The table of all runtime error codes and their remedies.
 *
 * Codes are stable; messages are not. Tell errors apart by `code`, never by
 * `instanceof`: a plugin may have loaded a second copy of the runtime.
 * `deno task generate` makes docs/reference/error-codes.md of the table and its comments.
 */

/** All error codes, each with its default remedy: a suggestion for fixing the error. */
export const errorCodes = {
  // Configuration and kernel
  /** A setting is unknown, or has a wrong value. */
  config_invalid: "`mycnet schema` prints the valid settings.",
  /** The configuration file cannot be read or parsed. */
  config_unreadable:
    "Check that the file exists, is readable, and is valid JSON (comments are allowed).",
  /** A configured plugin cannot be found or imported. */
  plugin_unknown:
    "Use a built-in name, a relative path, an npm: or jsr: specifier, or pass the plugin by value.",
  /** A module or value is not a plugin. */
  plugin_invalid: "Export the result of definePlugin() as the module's default export.",
  /** Something needs a plugin that this node does not run. */
  plugin_missing: "Configure a plugin that provides the named capability.",
  /** Several plugins provide the same capability. */
  plugin_ambiguous: "Disable all but one of the named plugins.",
  /** Plugins need each other in a cycle. */
  plugin_cycle: "Break the dependency cycle: wrap one of the dependencies in live().",
  /** A plugin's setup has thrown. */
  plugin_setup_failed: "Correct the plugin's settings, or the cause that the message names.",
  /** A plugin's setup has not returned in time. */
  plugin_setup_timeout:
    "Check what the plugin's setup waits for. Slow work can go on after setup has returned.",
  /** A plugin has failed to stop. */
  plugin_stop_failed: "All other plugins were stopped.",
  /** A plugin has used its scope after it stopped. */
  scope_ended: "The plugin has stopped; do not use its scope afterwards.",
  /** This version of Deno is not supported. */
  deno_too_old: "Upgrade Deno, or use the npm package, which includes Deno.",
  /** A feature does not run on Node.js. */
  needs_deno: "Use the feature on a node that runs on Deno, as with `npx mycnet node`.",
  // Transports and links
  /** The node cannot listen on an address. */
  address_in_use:
    "Another process is using the address. Choose another port, or 0 for any free one.",
  /** An address cannot be parsed. */
  address_invalid: "Write addresses as host:port, with brackets around IPv6 hosts.",
  /** A node cannot be reached. */
  unreachable: "Check that the node is running, its address is correct, and no firewall blocks it.",
  /** No seed has answered. */
  no_connections_established: "Check that a seed is running, and that its address is correct.",
  /** A peer has not answered in time. */
  timeout: "The peer did not respond in time. Check its load, or raise the timeout.",
  /** The other side has refused a link or a channel. The message says why. */
  refused: "",
  /** This node knows no node with that id. */
  unknown_peer: "Check the node id, or add a seed that knows the node.",
  /** The link closed while a request was on its way. */
  link_lost: "The link was lost. Retry if the operation is safe to repeat.",
  // Identity
  /** The node has no certificate. */
  identity_missing:
    "Run `mycnet init` here, or set identity.insecure to true on a trusted machine.",
  /** A certificate or its key is damaged, expired, or of another node or cluster. */
  identity_invalid:
    "Fix the named file. If a certificate has expired, `mycnet certs` shows how to renew it.",
  /** Gossip has no encryption key. */
  gossip_key_missing:
    "Run `mycnet init` here, or copy in the cluster's gossip.keyring. Alternatively set " +
    "encryptKey, set insecure to true on a trusted network, or disable swim.",
  /** Data is encrypted with a key that the node does not have. */
  state_key_missing:
    "Provide the key in MYCNET_STATE_KEY_PATH (a file), MYCNET_STATE_KEY, or the systemd " +
    "credential mycnet.key. List any previous key after the new one.",
  /** Data is in a format that this release cannot read. */
  format_too_new:
    "A newer release of mycnet wrote this file, which was left unchanged. Run that release or a later one, or restore a copy from before the upgrade.",
  /** Another process is running as this node. */
  node_running:
    "Stop the named process, or run this one as a different node: `mycnet init --id`, then " +
    "--id. In a script, call connect() instead of createNode() to use the running cluster.",
  /** A record, name or file exists already. */
  already_exists: "Choose another name or folder. Existing data is not overwritten by default.",
  // Messages and services
  /** The caller's signal has ended the work. */
  aborted: "",
  /** A call, job, run or operation was cancelled. */
  cancelled: "",
  /** A call has not finished within its timeout. */
  deadline_exceeded: "Raise the timeout, or find out what is slow.",
  /** No node can do this now. */
  unavailable: "No healthy node is serving this right now. Retry later.",
  /** A queue or a limit is full. */
  overloaded: "Reduce the load, or wait for capacity instead of failing immediately.",
  /** The caller has exceeded a rate limit. */
  rate_limited: "Retry after details.retryAfterMs, or raise the service's rate limit.",
  /** A message has not reached its receiver. */
  undelivered:
    "The node may be down or overloaded. Retry later, or send with guaranteed reliability.",
  /** The named record, service, job, run, file or route does not exist. */
  not_found: "",
  /** The receiver does not know the request. */
  unhandled: "The other node has no handler for this; check its version.",
  /** An input or option is invalid. The message names the field. */
  invalid_argument: "",
  /** A repeated request has run before, and has failed or its result is gone. */
  answer_gone: "The request ran, but has left no result. Query the outcome.",
  /** A value exceeds a size limit. */
  too_large: "Send a smaller payload, or stream it.",
  /** Data is damaged. */
  corrupted: "The data failed an integrity check. Send it again.",
  /** Calls are nested too deeply, or return to a session that waits for them. */
  too_deep: "Break the cycle of services that call each other.",
  /** A handler or the runtime has thrown an unexpected error. */
  internal: "The server hit an internal error. See its log for details.",
  /** A token is missing or invalid. */
  unauthenticated: "Send a valid token.",
  /** A policy or a token's scope forbids this. The message says which. */
  permission_denied: "",
  /** A handler has thrown an error that its service declares. */
  application: "The service returned one of its declared errors. See the error's name and data.",
  /** Too few Raft voters or etcd members can be reached. */
  no_quorum: "Start the missing nodes, or restore the network between them.",
  /** An awaited job has failed for good. */
  job_failed: "Fix the cause, and run the job again with `mycnet queues retry`.",
  /** An awaited workflow run has failed. */
  run_failed: "Fix the cause, and resume the run with `mycnet workflows retry`.",
  /** A workflow run cannot go on without an operator. */
  run_stuck:
    "Check what the step has done. Then run `mycnet workflows retry`, or `skip`, which may undo the run.",
  /** A workflow run has refused a signal. */
  signal_refused: "The run goes on. Change the signal as the reason says.",
  /** Another holder has the lock. */
  lock_held: "Wait longer for the lock, or check why its holder has not released it.",
  /** A lock or leadership is no longer held. */
  lease_lost: "Stop the work that the lease protected: another node may have taken it over.",
  /** This needs a feature that the cluster gets when its upgrade is finalized. */
  not_finalized: "Upgrade the nodes that `mycnet upgrade` lists, then finalize the upgrade.",
  /** The data has changed since it was read, or another operation is in the way. */
  conflict: "Another write came first. Read the value again and retry.",
  /** This node has a handler for the name already. */
  duplicate_handler: "A name can have only one handler. Dispose of the existing one first.",
  /** The node or object has stopped. Use a new one. */
  closed: "",
  /** Nothing would start the node again after a restart. */
  unsupervised: "Run the node under systemd, Kubernetes or `mycnet node --supervise`. If another " +
    "supervisor restarts it, set node.supervised to true.",
  /** Another rolling restart is in progress. */
  restart_running:
    "Wait for the other rolling restart to finish. An interrupted one expires within a minute.",
  // Replicated memory
  /** No link to a region's backup can be opened. */
  no_connections_available:
    "Check that the node is running and reachable, directly or through a relay.",
  /** The last link to a region's backup has closed. */
  no_connections_remaining: "The node is down or unreachable. A new backup is being selected.",
  /** No copy of a memory region is left. */
  memory_lost: 'Both copies are lost. Use `mycnet memory load` or `remove`, or ifLost: "empty".',
  // Sessions and transactions
  /** No copy of a shard is left. */
  state_lost:
    "Bring back a node that has a copy, load a backup with `mycnet restore`, or give the data up with `mycnet sessions accept-loss`.",
  /** Another record has the value of a unique index. */
  unique_violation: "Nothing was changed. Use another value, or change the session that has it.",
  /** A transaction was rolled back. */
  transaction_aborted: "Nothing was changed. Run the transaction again, or raise its attempts.",
  /** The caller could not learn whether a transaction has committed. */
  transaction_unknown:
    "It commits everywhere or nowhere. Repeat it only with an idempotencyKey, or read the data first.",
  /** A transaction has committed, but a participant has yet to apply it. */
  transaction_incomplete: "Do not run it again. Recovery applies it when the participant is back.",
  // Admin and gateways
  /** The path does not take this HTTP method. */
  method_not_allowed: "Use one of the methods in the Allow header.",
  /** The answer cannot be sent in a media type that the request accepts. */
  not_acceptable: "Request one of the media types listed in the message.",
  /** The body has a media type that the route does not read. */
  unsupported_media_type: "Send the body as one of the media types listed in the message.",
  /** The request's Host header is not allowed. */
  host_refused: "Use a loopback name or address, or add the host name to allowedHosts.",
  // Command line
  /** A command or one of its options is wrong. */
  usage: "`mycnet help` lists the commands, `mycnet help <command>` their options.",
  /** A command cannot reach the node's admin endpoint. */
  node_unreachable: "Start the node with `mycnet node`, or pass its endpoint with --admin.",
  /** A command has found several nodes. */
  node_ambiguous: "Select a node with --node.",
  // Simulation
  /** A simulation's body or one of its checks has failed. */
  simulation_failed: "Reproduce it with the seed in the message.",
  /** Two runs of the same seed differ. */
  simulation_diverged:
    "Look for a source of nondeterminism: real I/O, a first import(), or a hash of addresses.",
  /** A simulation waits for something that will never happen. */
  simulation_hung: "No events are left to run. Check what the named await is waiting for.",
  /** A simulation has exceeded one of its limits. */
  simulation_limit: "Look for a busy loop, or raise the named limit.",
  /** Simulated code has used real time, randomness or I/O. */
  simulation_trap: "Use the Host API instead of the call named in the message.",
} as const;

/** A stable error code. */
export type ErrorCode = keyof typeof errorCodes;

/** Options of a {@linkcode MycnetError}. */
export interface MycnetErrorOptions extends ErrorOptions {
  /** A specific suggested fix, replacing the default for the code. */
  readonly remedy?: string;
  /** Code-specific details. */
  readonly details?: unknown;
}

/** An error with a stable code and a remedy. */
export class MycnetError extends Error {
  /** The stable error code. */
  readonly code: ErrorCode;
  /** The suggested fix. It is empty if the message says all that is known. */
  readonly remedy: string;
  /** Code-specific details. `details.reason` tells apart some errors that share a code. */
  declare readonly details?: unknown;

  /** Creates an error. The remedy defaults to the code's entry in {@linkcode errorCodes}. */
  constructor(code: ErrorCode, message: string, options?: MycnetErrorOptions) {
    super(shortened(message), options);
    this.name = "MycnetError";
    this.code = code;
    this.remedy = options?.remedy ?? errorCodes[code];
    if (options?.details !== undefined) this.details = options.details;
  }
}

/** The longest message of an error, in characters. A message may quote a name of any length. */
export const maxErrorLength = 65_536;

/** Keeps both ends, since the explanation follows what is quoted. */
function shortened(message: string): string {
  if (typeof message !== "string" || message.length <= maxErrorLength) return message;
  return `${message.slice(0, 1000)}…${message.slice(-1000)}`.toWellFormed();
}

/** Returns the `code` of any thrown value, if it has one. Never throws. */
export function codeOf(error: unknown): string | undefined {
  const { code } = partsOf(error, "code");
  return typeof code === "string" ? code : undefined;
}

/** Reads properties of any thrown value; missing or unreadable ones are undefined. Never throws. */
export function partsOf<K extends string>(
  error: unknown,
  ...names: readonly K[]
): { readonly [N in K]?: unknown } {
  const parts: { [N in K]?: unknown } = {};
  for (const name of names) {
    try {
      parts[name] = (error as Readonly<Record<K, unknown>> | null | undefined)?.[name];
    } catch {
      // A getter that throws, or a revoked proxy.
    }
  }
  return parts;
}
