/** The systemd unit of a node (systemd.service(5)). */
import { MycnetError } from "../../core/mod.ts";
import { credentialName } from "../../plugins/shared/storage/sealing.ts";

/** The settings of a unit. */
export interface ServiceOptions {
  readonly id: string;
  /** The command line, with an absolute program path. */
  readonly command: readonly string[];
  /** The absolute path of the configuration's folder, which is the working directory. */
  readonly folder: string;
  /** The absolute path of the folder that the node may write. */
  readonly stateDir: string;
  /** The uid that a system unit runs as; undefined for a user unit. */
  readonly user: number | undefined;
  /** The file with the key that encrypts the state folder, absolute; undefined if none is named. */
  readonly keyFile: string | undefined;
  /** Deno's module cache; undefined for a compiled executable. */
  readonly cache: string | undefined;
  /** The value of `mycnet.plugins`. */
  readonly plugins: Readonly<Record<string, unknown>>;
}

const noDevices = ["PrivateDevices=yes", "CapabilityBoundingSet="];
/** What guests need for KVM and for tap devices. */
const guestDevices = [
  "DevicePolicy=closed",
  "DeviceAllow=/dev/kvm rw",
  "DeviceAllow=/dev/net/tun rw",
  "SupplementaryGroups=kvm",
  "CapabilityBoundingSet=CAP_NET_ADMIN",
  "AmbientCapabilities=CAP_NET_ADMIN",
];

/**
 * Returns the text of a unit. A system unit is confined to opening sockets and writing its folders.
 */
export function serviceUnit(options: ServiceOptions): string {
  const { id, folder, stateDir, user, keyFile, cache, plugins } = options;
  const command = plugins.vm ? withGuestPermissions(options.command) : options.command;
  const confined = [
    `User=${user}`,
    "ProtectSystem=strict",
    "ProtectHome=read-only",
    // The "-" lets the unit start if the cache folder does not exist yet.
    `ReadWritePaths=${quoted(stateDir)}${cache === undefined ? "" : ` ${quoted(`-${cache}`)}`}`,
    "PrivateTmp=yes",
    ...plugins.vm ? guestDevices : noDevices,
    "ProtectKernelTunables=yes",
    "ProtectControlGroups=yes",
    "RestrictSUIDSGID=yes",
  ];
  return `[Unit]
Description=mycnet node ${id}
After=network-online.target
Wants=network-online.target

[Service]
Type=exec
ExecStart=${command.map((it) => quoted(it).replaceAll("$", "$$$$")).join(" ")}
WorkingDirectory=${escaped(folder)}
Environment=DENO_NO_UPDATE_CHECK=1${cache === undefined ? "" : ` ${quoted(`DENO_DIR=${cache}`)}`}
# It leaves its cluster upon SIGTERM: links drain, then it exits with 0.
${stopSettings(plugins).join("\n")}
Restart=on-failure
RestartSec=2
LimitNOFILE=65536
${keyFile === undefined ? "" : `LoadCredential=${credentialName}:${escaped(keyFile)}\n`}UMask=0077
NoNewPrivileges=yes
${user === undefined ? "" : `${confined.join("\n")}\n`}
[Install]
WantedBy=${user === undefined ? "default.target" : "multi-user.target"}
`;
}

function stopSettings({ vm, replication }: ServiceOptions["plugins"]): string[] {
  if (!vm && !replication) return ["TimeoutStopSec=30"];
  const timeout = ["# It may first write replicated memory to disk.", "TimeoutStopSec=12min"];
  return vm ? [...timeout, "# SIGTERM must not reach QEMU.", "KillMode=mixed"] : timeout;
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
