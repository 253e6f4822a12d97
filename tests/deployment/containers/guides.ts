/** Reads commands from the guides, so that the tests run what a reader would. */
import assert from "node:assert/strict";
import { rootPath } from "../../harness/processes.ts";

/** The commands of a text. */
export class Guide {
  readonly #commands: readonly string[];
  readonly #blocks: readonly string[];

  private constructor(blocks: readonly string[], spans: readonly string[]) {
    this.#blocks = blocks;
    const lines = blocks.flatMap((it) => it.replaceAll(/ *\\\n */g, " ").split("\n"));
    this.#commands = [...lines, ...spans];
  }

  /** The shell blocks and code spans of a page in docs/operations. */
  static page(name: string): Guide {
    const text = Deno.readTextFileSync(`${rootPath}docs/operations/${name}.md`);
    const blocks = Array.from(text.matchAll(/^```sh\n([^]*?)\n```$/gm), ([, block]) => block);
    return new Guide(blocks, spansIn(text));
  }

  /** The indented lines and code spans of the comments in a Dockerfile. */
  static dockerfile(path: string): Guide {
    const text = Deno.readTextFileSync(path);
    const lines = Array.from(text.matchAll(/^# {3}(.*)$/gm), ([, line]) => line);
    return new Guide([lines.join("\n")], spansIn(text));
  }

  /** The first command that contains all of these parts. */
  command(...parts: readonly string[]): string {
    const found = this.#commands.find((it) => parts.every((part) => it.includes(part)));
    assert.ok(found, `the guide has no command with ${parts.join(" and ")}`);
    return found;
  }

  /** The first shell block that contains `part`. */
  block(part: string): string {
    const found = this.#blocks.find((it) => it.includes(part));
    assert.ok(found, `the guide has no block with ${part}`);
    return found;
  }
}

function spansIn(text: string): string[] {
  return Array.from(text.matchAll(/(?<!`)`([^`\n]+)`/g), ([, span]) => span);
}
