/** The systemd unit of a node (systemd.service(5)). */
import { MycnetError } from "../../core/mod.ts";
import { credentialName } from "../../plugins/shared/storage/sealing.ts";
import { stopSecondsOf } from "../manifest/drain.ts";
import { pluginConfig } from "../manifest/gateway.ts";

/** The settings of a unit. */
export interface ServiceOptions {
  readonly id: string;
  /** The command line, with an absolute program path. */
  readonly command: readonly string[];
  /** The absolute path of the configuration's folder, which is the working directory. */
  readonly folder: string;
  /** The absolute path of the folder that the node may write. */
  readonly stateDir: string;
  /** The other folders that its plugins write, absolute; true if they may write anywhere. */
  readonly writable: readonly string[] | true;
  /** The uid that a system unit runs as; undefined for a user unit. */
  readonly user: number | undefined;
  /** The file with the key that encrypts the state folder, absolute; undefined if none is named. */
  readonly keyFile: string | undefined;
  /**
   * Deno's module cache; true for a new one that systemd creates for the user of a system unit;
   * undefined for a compiled executable.
   */
  readonly cache: string | true | undefined;
  /** The value of the configuration's `mycnet` key. */
  readonly project: unknown;
}

/**
 * Without capabilities, root can neither enter a user's private folder nor listen on port 443. The
 * read-only mounts hold all the same.
 */
const rootCapabilities = ["CAP_DAC_OVERRIDE", "CAP_NET_BIND_SERVICE"];
/** How long a node may take to write replicated memory to disk, in seconds. */
const saveSeconds = 12 * 60;
/** What guests need for KVM and for tap devices. */
const guestDevices = [
  "DevicePolicy=closed",
  "DeviceAllow=/dev/kvm rw",
  "DeviceAllow=/dev/net/tun rw",
  "SupplementaryGroups=kvm",
  "AmbientCapabilities=CAP_NET_ADMIN",
];

/**
 * Returns the text of a unit. A system unit is confined to opening sockets and writing its folders.
 */
export function serviceUnit(options: ServiceOptions): string {
  const { id, folder, user, keyFile, project } = options;
  const command = hasGuests(project) ? withGuestPermissions(options.command) : options.command;
  return `[Unit]
Description=mycnet node ${id}
After=network-online.target
Wants=network-online.target

[Service]
Type=exec
ExecStart=${command.map((it) => quoted(it).replaceAll("$", "$$$$")).join(" ")}
WorkingDirectory=${escaped(folder)}
${environment(options).join("\n")}
# It leaves its cluster upon SIGTERM: links drain, then it exits with 0.
${stopSettings(project).join("\n")}
Restart=on-failure
RestartSec=2
# Exit code 75 requests a restart, and is no failure.
RestartForceExitStatus=75
SuccessExitStatus=75
LimitNOFILE=65536
${keyFile === undefined ? "" : `LoadCredential=${credentialName}:${escaped(keyFile)}\n`}UMask=0077
NoNewPrivileges=yes
${user === undefined ? "" : `${confinement(options).join("\n")}\n`}
[Install]
WantedBy=${user === undefined ? "default.target" : "multi-user.target"}
`;
}

function environment({ id, cache }: ServiceOptions): string[] {
  const common = "Environment=DENO_NO_UPDATE_CHECK=1";
  if (cache === undefined) return [common];
  if (cache !== true) return [`${common} ${quoted(`DENO_DIR=${cache}`)}`];
  return [`${common} "DENO_DIR=/var/cache/mycnet-${id}"`, `CacheDirectory=mycnet-${id}`];
}

function hasGuests(project: unknown): boolean {
  return pluginConfig(project, "vm") !== undefined;
}

/** Returns the settings that only a system unit can have. */
function confinement(options: ServiceOptions): string[] {
  const { command, folder, stateDir, writable, user, cache, project } = options;
  const others = [
    ...writable === true ? [] : writable,
    ...typeof cache === "string" ? [cache] : [],
  ];
  // The "-" lets the unit start if a folder does not exist.
  const paths = [stateDir, ...others.map((it) => `-${it}`)];
  const usesTmp = [...command, folder, stateDir, ...others].some((it) =>
    /^(file:\/\/)?(\/var)?\/tmp(\/|$)/.test(it)
  );
  const capabilities = [
    ...user === 0 ? rootCapabilities : [],
    ...hasGuests(project) ? ["CAP_NET_ADMIN"] : [],
  ];
  return [
    `User=${user}`,
    ...writable === true
      ? ["ProtectSystem=full"]
      : ["ProtectSystem=strict", "ProtectHome=read-only"],
    `ReadWritePaths=${paths.map(quoted).join(" ")}`,
    ...usesTmp ? [] : ["PrivateTmp=yes"],
    ...hasGuests(project) ? guestDevices : ["PrivateDevices=yes"],
    `CapabilityBoundingSet=${capabilities.join(" ")}`,
    "ProtectKernelTunables=yes",
    "ProtectControlGroups=yes",
    "RestrictSUIDSGID=yes",
  ];
}

function stopSettings(project: unknown): string[] {
  const seconds = stopSecondsOf(project);
  const hasMemory = hasGuests(project) || pluginConfig(project, "replication") !== undefined;
  if (!hasMemory) return [`TimeoutStopSec=${seconds}`];
  return [
    "# It may first write replicated memory to disk.",
    `TimeoutStopSec=${seconds + saveSeconds}`,
    ...hasGuests(project) ? ["# SIGTERM must not reach QEMU.", "KillMode=mixed"] : [],
  ];
}

/** Adds what the vm plugin needs to a `deno run` that lists its permissions. */
function withGuestPermissions(command: readonly string[]): string[] {
  return command.flatMap((it) => it === "--allow-net" ? [it, "--allow-run", "--allow-ffi"] : it);
}

/** Quotes a word for a unit file. */
function quoted(word: string): string {
  return `"${escaped(word).replaceAll(/["\\]/g, "\\$&")}"`;
}

function escaped(path: string): string {
  if (!/[\n\r]/.test(path)) return path.replaceAll("%", "%%");
  throw new MycnetError(
    "usage",
    `${JSON.stringify(path)}: systemd does not accept a path with a line break`,
  );
}
