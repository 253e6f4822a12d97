/** A real PostgreSQL server for tests, on loopback. */
import { freePorts } from "./ports.ts";
import { Child, type TempFolder, tempFolder } from "./processes.ts";

const root = "/usr/lib/postgresql";
/** The id of the user and group `nobody`. PostgreSQL refuses to run as root. */
const nobody = 65534;

function findPrograms(): string | undefined {
  try {
    return [...Deno.readDirSync(root)].map(({ name }) => `${root}/${name}/bin`).sort().reverse()
      .find((bin) => [...Deno.readDirSync(bin)].some(({ name }) => name === "postgres"));
  } catch {
    return undefined;
  }
}

const programs = findPrograms();

/** Why no server can be started here, or undefined if one can. */
export const postgresMissing: string | undefined = programs === undefined
  ? `there is no server under ${root}: apt-get install postgresql`
  : undefined;

/** Starts a server program, as `nobody` if this is root, with all its output on stdout. */
export function runUnprivileged(program: string, args: readonly string[], cwd: string): Child {
  const user = ["setpriv", `--reuid=${nobody}`, `--regid=${nobody}`, "--clear-groups"];
  const command = [...Deno.uid() === 0 ? user : [], program, ...args];
  return new Child("sh", ["-c", 'exec "$@" 2>&1', "sh", ...command], { cwd });
}

/** Creates a folder that {@linkcode runUnprivileged} programs own. */
export async function unprivilegedFolder(): Promise<TempFolder> {
  const folder = await tempFolder();
  if (Deno.uid() === 0) await Deno.chown(folder.path, nobody, nobody);
  return folder;
}

async function complete(program: string, args: readonly string[], cwd: string): Promise<void> {
  await using child = runUnprivileged(program, args, cwd);
  if (!(await child.ended()).success) throw new Error(child.stdout.join("\n"));
}

let template: Promise<string> | undefined;

/** Runs `initdb` once per process, since a copy costs far less. Returns the data folder. */
async function createTemplate(): Promise<string> {
  const { path } = await unprivilegedFolder();
  addEventListener("unload", () => Deno.removeSync(path, { recursive: true }));
  const options = ["-D", "0", "-U", "test", "-A", "trust", "--no-sync", "--no-locale"];
  await complete(`${programs}/initdb`, options, path);
  return `${path}/0`;
}

/** A server with its own data folder. The user `test` needs no password. */
export class PostgresServer implements AsyncDisposable {
  readonly port: number = freePorts(1)[0];
  readonly #folder: TempFolder;
  /** The number of the data folder in use. The standby has the next one. */
  #generation = 0;
  #child: Child | undefined;
  #isHotStandby = false;

  private constructor(folder: TempFolder) {
    this.#folder = folder;
  }

  /** Creates and starts a server. */
  static async start(maxPrepared = 64): Promise<PostgresServer> {
    const server = new PostgresServer(await unprivilegedFolder());
    const { path } = server.#folder;
    try {
      await complete("cp", ["-a", await (template ??= createTemplate()), "0"], path);
      await server.restart(maxPrepared);
      return server;
    } catch (error) {
      await server[Symbol.asyncDispose]();
      throw error;
    }
  }

  /** Returns the URL of a database. @param port that of a proxy in front of the server. */
  url(database: string, { user = "test", port = this.port } = {}): string {
    return `postgres://${user}@127.0.0.1:${port}/${database}`;
  }

  /** Creates a standby that receives nothing after this moment. */
  async createStandby(): Promise<void> {
    const options = ["-d", this.url("postgres"), "-D", `${this.#generation + 1}`, "-c", "fast"];
    await complete(
      `${programs}/pg_basebackup`,
      [...options, "--no-sync", "--no-manifest"],
      this.#folder.path,
    );
  }

  /** Starts a hot standby at another port, which streams from this server until `pg_promote()`. */
  async startHotStandby(): Promise<PostgresServer> {
    const standby = new PostgresServer(await unprivilegedFolder());
    const options = ["-d", this.url("postgres"), "-D", "0", "-c", "fast", "-R", "--no-sync"];
    await complete(`${programs}/pg_basebackup`, options, standby.#folder.path);
    standby.#isHotStandby = true;
    await standby.restart();
    return standby;
  }

  /** Crashes the server, and puts the standby at its address. @param promotes starts a timeline. */
  async failOver(promotes = true): Promise<void> {
    const folder = `${this.#folder.path}/${++this.#generation}`;
    if (promotes) await Deno.writeTextFile(`${folder}/recovery.signal`, "");
    if (promotes) await Deno.chmod(`${folder}/recovery.signal`, 0o666);
    await this.restart();
  }

  /** Stops the server as in a crash, and starts it again. */
  async restart(maxPrepared = 64): Promise<void> {
    await this.#stop();
    const { path } = this.#folder;
    const settings = Object.entries({
      port: this.port,
      listen_addresses: "127.0.0.1",
      unix_socket_directories: "",
      max_prepared_transactions: maxPrepared,
      fsync: "off",
      hot_standby: this.#isHotStandby ? "on" : "off",
      restore_command: "false",
    }).flatMap(([name, value]) => ["-c", `${name}=${value}`]);
    const args = ["-D", `${this.#generation}`, ...settings];
    const child = this.#child = runUnprivileged(`${programs}/postgres`, args, path);
    await child.line("readiness", (line) => /ready to accept/.test(line) || undefined);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#stop();
    await this.#folder[Symbol.asyncDispose]();
  }

  async #stop(): Promise<void> {
    await using child = this.#child;
    this.#child = undefined;
    child?.signal("SIGQUIT");
    await child?.ended();
  }
}
