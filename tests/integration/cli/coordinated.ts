/** Test clusters on either coordination engine, with a command line that asks their first node. */
import { cli, type CliResult, FakeIo } from "../../../cli/fakes.ts";
import type { Node } from "../../../mod.ts";
import { createTestCluster } from "../../../testing.ts";
import { etcdMissing, EtcdServer } from "../../harness/etcd.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { tempFolder } from "../../harness/processes.ts";

/** The first node's own admin token. */
export const token = "0123456789abcdef-test";

/** Two nodes, of which the first has an admin endpoint. */
export interface Lab {
  readonly nodes: readonly Node[];
  /** A token with the scope `read`. */
  readonly viewer: string;
  /** The file of a second token with the scope `operate`. */
  readonly deployPath: string;
  /** A terminal whose commands ask the first node. */
  terminal(token?: string): FakeIo;
  /** Runs a command. */
  mycnet(...args: string[]): Promise<CliResult>;
}

/** Defines one test for each engine. */
export function engineTest(name: string, test: (lab: Lab) => Promise<void>): void {
  for (const engine of etcdMissing() ? ["raft"] : ["raft", "etcd"]) {
    clusterTest(`${name} (${engine})`, async () => {
      await using folder = await tempFolder();
      await using etcd = engine === "etcd" ? await EtcdServer.start() : undefined;
      const shared = etcd && { "raft": false, "etcd-coordination": etcd.config };
      const [viewerPath, deployPath] = ["viewer", "deploy"].map((it) => `${folder.path}/${it}`);
      const tokens = {
        viewer: { tokenPath: viewerPath },
        deploy: { tokenPath: deployPath, scope: "operate" },
      };
      const admin = { bindAddress: "127.0.0.1:0", token, tokens };
      await using cluster = await createTestCluster(2, {
        node: (index) => ({
          log() {},
          ...index === 0 && { node: { stateDir: folder.path } },
          plugins: { ...shared, ...index === 0 && { admin } },
        }),
      });
      const terminal = (shown = token): FakeIo => {
        const io = new FakeIo();
        io.variables.MYCNET_ADMIN = cluster.nodes[0].adminAddress!;
        io.variables.MYCNET_TOKEN = shown;
        return io;
      };
      const viewer = (await Deno.readTextFile(viewerPath)).trim();
      const mycnet = (...args: string[]) => cli(args, terminal());
      await test({ nodes: cluster.nodes, viewer, deployPath, terminal, mycnet });
    });
  }
}

/** Resolves when a running command has printed something. */
export function printed(writer: FakeIo["stdout"], pattern: RegExp): Promise<void> {
  return new Promise((resolve) => {
    writer.write = (text) => {
      writer.text += text;
      if (pattern.test(writer.text)) resolve();
    };
    writer.write("");
  });
}
