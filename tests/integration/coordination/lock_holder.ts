/** A node that takes a lock, and for each line of its input writes under it without a look at `held`. */
import { z } from "zod";
import { codeOf, createNode } from "../../../mod.ts";

if (import.meta.main) {
  await using node = await createNode({ config: Deno.args[0], watch: false, log: () => {} });
  const lock = await node.lock("till");
  console.log(JSON.stringify({ event: "holding", epoch: lock.epoch }));
  for await (const _line of Deno.stdin.readable) {
    const { held } = lock;
    const code = await node.store("numbers", z.int()).set("till", -1, {
      under: lock,
      timeout: "25s",
    })
      .catch(codeOf);
    console.log(JSON.stringify({ event: "wrote", held, code }));
  }
}
