/** Real members of a HashiCorp memberlist cluster on loopback, run by a small Go program. */
import { freePort } from "./ports.ts";
import { Child, rootPath } from "./processes.ts";
import { waitFor } from "./wait.ts";

/** Where Debian installs Go libraries. */
const goPath = "/usr/share/gocode";

/** Returns why the program cannot be built on this machine, or undefined if it can. */
export function memberlistMissing(): string | undefined {
  try {
    new Deno.Command("go", { args: ["version"] }).outputSync();
    Deno.statSync(`${goPath}/src/github.com/hashicorp/memberlist`);
    return undefined;
  } catch {
    return "run `apt-get install golang-go golang-github-hashicorp-memberlist-dev`";
  }
}

/** Builds the program into `folder` and returns its path. */
export async function buildMemberlistPeer(folder: string): Promise<string> {
  const program = `${folder}/memberlist_peer`;
  const { success, stderr } = await new Deno.Command("go", {
    args: ["build", "-o", program, `${rootPath}tests/interop/memberlist_peer/main.go`],
    env: {
      GO111MODULE: "off",
      GOPATH: goPath,
      GOFLAGS: "",
      CGO_ENABLED: "0",
      ...(Deno.env.has("HOME") ? {} : { GOCACHE: `${folder}/cache` }),
    },
  }).output();
  if (!success) throw new Error(`go build failed: ${new TextDecoder().decode(stderr)}`);
  return program;
}

/** The options of a member. */
export interface MemberlistOptions {
  readonly name: string;
  /** Default: a free port. */
  readonly port?: number;
  /** The gossip key in base64. Default: plain text. */
  readonly key?: string | undefined;
}

/** The commands that the program understands. */
type Command = "join" | "members" | "meta" | "install" | "use" | "remove" | "leave";

/** A running member. */
export class MemberlistPeer implements AsyncDisposable {
  readonly port: number;
  /** Its gossip address, `host:port`. */
  readonly address: string;
  readonly child: Child;
  #lastId = 0;

  private constructor(port: number, child: Child) {
    this.port = port;
    this.address = `127.0.0.1:${port}`;
    this.child = child;
  }

  /** Starts a member and waits until it listens. */
  static async start(program: string, options: MemberlistOptions): Promise<MemberlistPeer> {
    const { name, port = freePort(), key = "" } = options;
    const child = new Child(program, [`-name=${name}`, `-port=${port}`, `-key=${key}`]);
    try {
      await child.event("started");
    } catch (error) {
      await child[Symbol.asyncDispose]();
      throw error;
    }
    return new MemberlistPeer(port, child);
  }

  /** Runs a command and returns the reply. Rejects with memberlist's error. */
  async run(command: Command, arg = ""): Promise<Record<string, unknown>> {
    const id = ++this.#lastId;
    await this.child.type(JSON.stringify({ id, do: command, arg }));
    const reply = await this.child.json(
      `the reply to ${command}`,
      (line) => line.reply === id ? line : undefined,
    );
    if (reply.error !== undefined) throw new Error(`${command}: ${reply.error}`);
    return reply;
  }

  /** Waits until its live members (name to metadata) match. */
  async until(what: string, wanted: (members: Map<string, Uint8Array>) => boolean): Promise<void> {
    await waitFor(what, async () => {
      const members = Object.entries((await this.run("members")).members as Record<string, string>);
      return new Map(members.map(([id, meta]) => [id, Uint8Array.fromBase64(meta)]));
    }, wanted);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.child[Symbol.asyncDispose]();
  }
}
