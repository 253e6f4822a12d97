import assert from "node:assert/strict";
import { typedCommand } from "./typed_command.ts";

Deno.test("a suggested command starts the program in the way that the user did", () => {
  const typed = (entry: string, launcherPid?: number) =>
    typedCommand({ entry, isCustom: false, launcherPid }, "/src/shop");
  assert.equal(typed("file:///src/mycnet/mod.ts", 42), undefined);
  assert.equal(typed("file:///src/mycnet/mod.ts"), "deno run -A ../mycnet/mod.ts");
  assert.equal(typed("file:///src/my%20clone/mod.ts"), 'deno run -A "../my clone/mod.ts"');
  assert.equal(
    typed("https://jsr.io/@mycnet/runtime/0.1.0/mod.ts"),
    "deno run -A jsr:@mycnet/runtime@0.1.0",
  );
});
