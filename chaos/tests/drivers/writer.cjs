// The node-postgres client of live/proxy/drivers.rs. Arguments: NAME URL.
"use strict";

const { existsSync } = require("node:fs");
const { Client } = require("pg");

const INSERT = "INSERT INTO proxied VALUES (current_setting('app.client'), $1)";

/**
 * @param {string} name
 * @param {string} connectionString
 */
async function main(name, connectionString) {
  const client = new Client({ connectionString });
  await client.connect();
  await client.query("SELECT set_config('app.client', $1, false)", [name]);
  let number = 1;
  while (!existsSync("stop")) {
    try {
      await client.query(INSERT, [number]);
    } catch (error) {
      if (error.code === "40001") {
        console.log("retry");
        continue;
      }
      // RG002: the statement committed, and only its result is lost.
      if (error.code !== "RG002") throw error;
    }
    console.log(String(number++));
  }
  await client.end();
}

main(process.argv[2], process.argv[3]);
