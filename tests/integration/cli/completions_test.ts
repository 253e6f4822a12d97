import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { cli } from "../../../cli/fakes.ts";
import { tempFolder } from "../../harness/processes.ts";

/** Has each shell load the file `script` and print what it offers for a line. */
const shells: Record<string, (line: string) => string> = {
  bash: (line) =>
    `. ./script; COMP_WORDS=(${line}); COMP_CWORD=${
      line.split(" ").length - 1
    }; _mycnet; echo "\${COMPREPLY[@]}"`,
  // Its own compadd works under a line editor alone.
  zsh: (line) =>
    `compdef() {}; compadd() { shift; echo \${(M)@:#$word*} }; . ./script; words=(${line}); CURRENT=$#words; _mycnet`,
  fish: (line) => `source script; complete -C '${line}' | cut -f 1`,
};

for (const [shell, asking] of Object.entries(shells)) {
  const ignore = !Deno.env.get("PATH")?.split(":").some((it) => existsSync(`${it}/${shell}`)) &&
    Deno.env.get("MYCNET_REQUIRE_SERVERS") !== "1";
  Deno.test(`${shell} completes commands, their verbs and their options`, { ignore }, async () => {
    await using folder = await tempFolder();
    await Deno.writeTextFile(`${folder.path}/script`, (await cli(["completions", shell])).out);
    for (
      const [line, word] of [["roll", "rolling-restart"], ["config uns", "unset"], [
        "logs --fol",
        "--follow",
      ]]
    ) {
      const { stdout } = await new Deno.Command(shell, {
        args: ["-c", asking(`mycnet ${line}`)],
        cwd: folder.path,
        stderr: "inherit",
      }).output();
      assert.equal(new TextDecoder().decode(stdout).trim(), word);
    }
  });
}
