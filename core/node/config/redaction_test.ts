import assert from "node:assert/strict";
import { isSecretFlag, withoutCredentials } from "./redaction.ts";

Deno.test("no common form of a connection string shows its password", () => {
  const shown = {
    "postgres://app:hunter@db/shop": "postgres://(hidden)@db/shop",
    "postgres://app:Zk/hunter+w==@db/shop": "postgres://(hidden)@db/shop",
    "postgres://app:a@b ?hunter@db/shop?ssl=1": "postgres://(hidden)@db/shop?(hidden)",
    "postgres://app:pwd=hunter@db/shop": "postgres://(hidden)",
    "https://db/shop?code=hunter": "https://db/shop?(hidden)",
    "host=db user=app password=hunter": "host=db user=app password=(hidden)",
    "host=db password = 'a hunter' user=app": "host=db password = (hidden)",
    "sqlserver://db:1433;user=app;password=hunter":
      "sqlserver://db:1433;user=app;password=(hidden)",
    "sqlserver://db;password=hunter@x": "sqlserver://(hidden)",
    "Server=db;Pwd={a;hunter}": "Server=db;Pwd=(hidden)",
    "AccountName=a;AccountKey=hunter==": "AccountName=a;AccountKey=(hidden)",
    "app:hunter@tcp(db:3306)/shop": "(hidden)@tcp(db:3306)/shop",
    '{"user":"app","password":"hunter"}': '{"user":"app","password":(hidden)',
    "--password=hunter": "--password=(hidden)",
  };
  for (const [text, expected] of Object.entries(shown)) {
    assert.equal(withoutCredentials(text), expected);
  }
  assert.ok(isSecretFlag("--db-password"));
});

Deno.test("text without credentials is shown whole", () => {
  for (const text of ["tls://hub:7000", "relay://device@hub", "ada@example.com", "./keys/a.pem"]) {
    assert.equal(withoutCredentials(text), text);
  }
});
