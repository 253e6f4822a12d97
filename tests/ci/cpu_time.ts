/** Preloaded into each test process: prints its CPU time, with that of its finished children. */
if (Deno.build.os === "linux") {
  addEventListener("unload", () => {
    // After the name in parentheses: utime, stime, cutime and cstime, in hundredths of a second.
    const fields = Deno.readTextFileSync("/proc/self/stat").replace(/^.*\) /s, "").split(" ");
    const seconds = fields.slice(11, 15).reduce((sum, it) => sum + Number(it), 0) / 100;
    Deno.stderr.writeSync(new TextEncoder().encode(`\nCPU time: ${seconds} s\n`));
  });
}
