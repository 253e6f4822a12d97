// The tutorial, from the built package on a machine with only Node.
import { join } from "node:path";
import { tempFolder } from "../../harness/processes.ts";
import { nodeOnlyShell } from "./fixture.ts";
import { sharedBuild, tarballName } from "./npm_fixture.ts";
import { canFollowTutorial, followTutorial } from "./tutorial.ts";

Deno.test("the tutorial works as printed", { ignore: !canFollowTutorial() }, async () => {
  await using temp = await tempFolder();
  await using build = await sharedBuild();
  const tarball = join(temp.path, tarballName);
  await Deno.copyFile(join(build.path, tarballName), tarball);
  await followTutorial(await nodeOnlyShell(temp.path), tarball, join(temp.path, "global"));
});
