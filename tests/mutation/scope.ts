/** The code from which mutants are drawn: all that unit tests and simulations are meant to cover. */
import { isTest, type SourceFile } from "../lint/tree.ts";

const product = /^(cli|core|plugins|protocols|simulator)\/.*\.ts$/;

/** `client/` is left out too: its tests need the sockets of a real gateway. */
const leftOut: readonly RegExp[] = [
  // These commands call the admin endpoint of a real node, or start processes.
  /^cli\/(commands|demo)\//,
  // It runs in a browser.
  /^plugins\/operations\/admin\/dashboard\//,
  // It drives QEMU.
  /^plugins\/memory\/machines\/vm[/.]/,
  // Most of their tests need the real server.
  /^plugins\/(.*\/)?(consul|etcd|kubernetes|postgres)[/.]/,
  // These suites are tests themselves.
  /^plugins\/conformance\//,
];

/** Whether mutants are drawn from a file. A new file needs no entry here. */
export function isInScope({ path }: SourceFile): boolean {
  return product.test(path) && !isTest(path) && !leftOut.some((it) => it.test(path));
}
