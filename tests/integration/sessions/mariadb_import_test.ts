// The import reads what a real MariaDB writes, or refuses it with the option that decides.
import assert from "node:assert/strict";
import { z } from "zod";
import { openSource } from "../../../cli/commands/sessions/import_source.ts";
import { describeState } from "../../../plugins/data/sessions/bulk/state_schema.ts";
import { serverTest } from "../../conformance/discovery.ts";
import { Child, tempFolder } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";

const schema = z.object({ text: z.string().nullable(), price: z.number() });
const texts = [
  "plain",
  null,
  "",
  'Zoë "Z", Jr.',
  "two\nlines",
  "tab\there\r\nnul\0",
  "C:\\temp\\",
  "\\N",
  '"',
  'a\\"b',
  "a,b",
  "\\x41",
  "NULL",
];
const subject = { name: "MariaDB:", missing: mariadbMissing() };

function mariadbMissing(): string | undefined {
  try {
    for (const it of ["mariadbd", "mariadb"]) new Deno.Command(it, { args: ["-V"] }).outputSync();
  } catch {
    return "apt-get install mariadb-server-core mariadb-client-core";
  }
}

/** A server on a Unix socket, with a row for each text. */
async function start() {
  await using stack = new AsyncDisposableStack();
  const { path } = stack.use(await tempFolder());
  const socket = `--socket=${path}/socket`;
  const flags = ["--skip-networking", "--skip-grant-tables", "--skip-innodb"];
  const storage = [`--datadir=${path}`, "--default-storage-engine=Aria"];
  const user = Deno.uid() === 0 ? ["--user=root"] : [];
  stack.use(new Child("mariadbd", ["--no-defaults", socket, ...flags, ...storage, ...user]));
  const client = ["--no-defaults", socket, "--batch", "--default-character-set=utf8mb4", "-e"];
  const run = (sql: string) => new Deno.Command("mariadb", { args: [...client, sql] }).output();
  await waitFor("MariaDB", async () => (await run("SELECT 1")).success);
  const query = async (sql: string) => {
    const { success, stdout, stderr } = await run(sql);
    assert.ok(success, new TextDecoder().decode(stderr));
    return stdout;
  };
  const literal = (it) => it === null ? "NULL" : `x'${new TextEncoder().encode(it).toHex()}'`;
  await query(`CREATE DATABASE d CHARACTER SET utf8mb4;
    CREATE TABLE d.t (id INT, price DECIMAL(8, 3), text TEXT);
    INSERT INTO d.t VALUES ${texts.map((it, id) => `(${id}, 2, ${literal(it)})`)}`);
  let files = 0;
  return Object.assign(stack.move(), {
    query,
    async outfile(clauses: string, where = "TRUE") {
      const file = `${path}/${files++}.txt`;
      await query(`SELECT 'id', 'price', 'text' UNION ALL SELECT * FROM d.t WHERE ${where}
        INTO OUTFILE '${file}' CHARACTER SET utf8mb4 ${clauses}`);
      return await Deno.readFile(file);
    },
  });
}

/** Returns the imported rows, and the problems of the others. The file arrives byte by byte. */
async function read(bytes: Uint8Array, options = {}) {
  const { lines } = await openSource({
    type: "t",
    file: "t.txt",
    chunks: ReadableStream.from(Array.from(bytes, (it) => Uint8Array.of(it))),
    options: { key: "id", ...options },
    readSchema: () => Promise.resolve({ stateVersion: 1, schema: describeState(schema) }),
  });
  const all = await Array.fromAsync(lines);
  return {
    rows: all.filter((it) => it.text).map((it) => JSON.parse(it.text)),
    problems: all.flatMap((it) => it.problem ?? []),
  };
}

const layouts = [
  "",
  "FIELDS TERMINATED BY ','",
  `FIELDS TERMINATED BY ',' ENCLOSED BY '"'`,
  String.raw`FIELDS TERMINATED BY ';' OPTIONALLY ENCLOSED BY '"' LINES TERMINATED BY '\r\n'`,
];

serverTest(subject, "its files are read exactly with --format mysql", async () => {
  await using server = await start();
  const expected = texts.map((text) => ({ price: 2, text }));
  for (const clauses of layouts) {
    const { rows, problems } = await read(await server.outfile(clauses), { format: "mysql" });
    assert.deepEqual([problems, rows.map((it) => it.state)], [[], expected], clauses);
  }
  const batch = await server.query(`SELECT * FROM d.t WHERE id < ${texts.length - 1}`);
  assert.match((await read(batch, { format: "mysql" })).problems.join(), /--null NULL/);
  const { rows } = await read(batch, { format: "mysql", null: "NULL" });
  assert.deepEqual(rows.map((it) => it.state), expected.slice(0, -1));
});

serverTest(subject, "without an option, no text of its files is misread", async () => {
  await using server = await start();
  // Each text is alone in a file too, where no other shows the format.
  for (const where of ["TRUE", ...texts.keys().map((id) => `id = ${id}`)]) {
    const files = [await server.query(`SELECT * FROM d.t WHERE ${where}`)];
    for (const clauses of layouts) files.push(await server.outfile(clauses, where));
    for (const file of files) {
      const { rows, problems } = await read(file, { decimal: "." });
      const shown = new TextDecoder().decode(file);
      // An empty cell without quotes is null, as in any CSV.
      const filled = rows.filter(({ key }) => texts[key] !== "");
      for (const { key, state } of filled) assert.equal(state.text, texts[key], shown);
      if (problems.length > 0) assert.match(problems[0], /--format|--null/, shown);
    }
  }
});
