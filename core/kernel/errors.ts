/**
 * The table of all runtime error codes and their remedies.
 *
 * Codes are stable; messages are not. Tell errors apart by `code`, never by
 * `instanceof`: a plugin may have loaded a second copy of the runtime.
 */

/** All error codes, each with its default remedy: a suggestion for fixing the error. */
export const errorCodes = {
  // Configuration and kernel
  config_invalid: "`mycnet schema` prints the valid settings.",
  config_unreadable:
    "Check that the file exists, is readable, and is valid JSON (comments are allowed).",
  plugin_unknown:
    "Use a built-in name, a relative path, an npm: or jsr: specifier, or pass the plugin by value.",
  plugin_invalid: "Export the result of definePlugin() as the module's default export.",
  plugin_missing: "Configure a plugin that provides the named capability.",
  plugin_ambiguous: "Disable all but one of the named plugins.",
  plugin_cycle: "Break the dependency cycle: wrap one of the dependencies in live().",
  plugin_setup_failed: "Correct the plugin's settings, or the cause that the message names.",
  plugin_setup_timeout:
    "Check what the plugin's setup waits for. Slow work can go on after setup has returned.",
  plugin_stop_failed: "All other plugins were stopped.",
  scope_ended: "The plugin has stopped; do not use its scope afterwards.",
  deno_too_old: "Upgrade Deno, or use the npm package, which includes Deno.",
  // Transports and links
  address_in_use:
    "Another process is using the address. Choose another port, or 0 for any free one.",
  address_invalid: "Write addresses as host:port, with brackets around IPv6 hosts.",
  unreachable: "Check that the node is running, its address is correct, and no firewall blocks it.",
  no_connections_established: "Check that a seed is running, and that its address is correct.",
  timeout: "The peer did not respond in time. Check its load, or raise the timeout.",
  refused: "",
  unknown_peer: "Check the node id, or add a seed that knows the node.",
  link_lost: "The link was lost. Retry if the operation is safe to repeat.",
  // Identity
  identity_missing:
    "Run `mycnet init` here, or set identity.insecure to true on a trusted machine.",
  identity_invalid:
    "Fix the named file. If a certificate has expired, `mycnet certs` shows how to renew it.",
  gossip_key_missing:
    "Run `mycnet init` here, or copy in the cluster's gossip.keyring. Alternatively set " +
    "encryptKey, set insecure to true on a trusted network, or disable swim.",
  state_key_missing:
    "Provide the key in MYCNET_STATE_KEY_PATH (a file), MYCNET_STATE_KEY, or the systemd " +
    "credential mycnet.key. List any previous key after the new one.",
  format_too_new:
    "A newer release of mycnet wrote this file, which was left unchanged. Run that release or a later one, or restore a copy from before the upgrade.",
  node_running:
    "Stop the named process, or run this one as a different node: `mycnet init --id`, then " +
    "--id. In a script, call connect() instead of createNode() to use the running cluster.",
  already_exists: "Choose another name or folder. Existing data is not overwritten by default.",
  // Messages and services
  aborted: "",
  cancelled: "",
  deadline_exceeded: "Raise the timeout, or find out what is slow.",
  unavailable: "No healthy node is serving this right now. Retry later.",
  overloaded: "Reduce the load, or wait for capacity instead of failing immediately.",
  rate_limited: "Retry after details.retryAfterMs, or raise the service's rate limit.",
  undelivered:
    "The node may be down or overloaded. Retry later, or send with guaranteed reliability.",
  not_found: "",
  unhandled: "The other node has no handler for this; check its version.",
  invalid_argument: "",
  answer_gone:
    "The request ran, but its result was not kept. Query the outcome, or raise maxResultBytes.",
  too_large: "Send a smaller payload, or stream it.",
  corrupted: "The data failed an integrity check. Send it again.",
  too_deep: "Break the cycle of services that call each other.",
  internal: "The server hit an internal error. See its log for details.",
  unauthenticated: "Send a valid token.",
  permission_denied: "",
  application: "The service returned one of its declared errors. See the error's name and data.",
  no_quorum: "Start the missing nodes, or restore the network between them.",
  job_failed: "Fix the cause, and run the job again with `mycnet queues retry`.",
  run_failed: "Fix the cause, and resume the run with `mycnet workflows retry`.",
  run_stuck: "Check what the step has done, and then run `mycnet workflows retry` or `skip`.",
  signal_refused: "The run goes on. Change the signal as the reason says.",
  lock_held: "Wait longer for the lock, or check why its holder has not released it.",
  lease_lost: "Stop the work that the lease protected: another node may have taken it over.",
  not_finalized: "Upgrade the nodes that `mycnet upgrade` lists, then finalize the upgrade.",
  conflict: "Another write came first. Read the value again and retry.",
  duplicate_handler: "A name can have only one handler. Dispose of the existing one first.",
  closed: "",
  unsupervised: "Run the node under systemd, Kubernetes or `mycnet node --supervise`. If another " +
    "supervisor restarts it, set node.supervised to true.",
  restart_running:
    "Wait for the other rolling restart to finish. An interrupted one expires within a minute.",
  // Replicated memory
  no_connections_available:
    "Check that the node is running and reachable, directly or through a relay.",
  no_connections_remaining: "The node is down or unreachable. A new backup is being selected.",
  memory_lost: 'Both copies are lost. Use `mycnet memory load` or `remove`, or ifLost: "empty".',
  // Sessions and transactions
  state_lost:
    "Bring back a node that has a copy, load a backup with `mycnet restore`, or give the data up with `mycnet sessions accept-loss`.",
  unique_violation: "Nothing was changed. Use another value, or change the session that has it.",
  transaction_aborted: "Nothing was changed. Run the transaction again, or raise its attempts.",
  transaction_unknown:
    "It commits everywhere or nowhere. Repeat it only with an idempotencyKey, or read the data first.",
  transaction_incomplete: "Do not run it again. Recovery applies it when the participant is back.",
  // Admin and gateways
  method_not_allowed: "Use one of the methods in the Allow header.",
  not_acceptable: "Request one of the media types listed in the message.",
  unsupported_media_type: "Send the body as one of the media types listed in the message.",
  host_refused: "Use a loopback name or address, or add the host name to allowedHosts.",
  // Command line
  usage: "`mycnet help` lists the commands, `mycnet help <command>` their options.",
  node_unreachable: "Start the node with `mycnet node`, or pass its endpoint with --admin.",
  node_ambiguous: "Select a node with --node.",
  // Simulation
  simulation_failed: "Reproduce it with the seed in the message.",
  simulation_diverged:
    "Look for a source of nondeterminism: real I/O, a first import(), or a hash of addresses.",
  simulation_hung: "No events are left to run. Check what the named await is waiting for.",
  simulation_limit: "Look for a busy loop, or raise the named limit.",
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
    super(message, options);
    this.name = "MycnetError";
    this.code = code;
    this.remedy = options?.remedy ?? errorCodes[code];
    if (options?.details !== undefined) this.details = options.details;
  }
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
