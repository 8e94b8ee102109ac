//! What the server logs while it applies a batch names the sender, the table and the key.

use crate::batches::with_table;
use crate::server::Server;

#[tokio::test]
async fn the_log_names_the_row_that_is_being_applied() {
    let Some(server) = Server::start().await else { return };
    let table = "(shop text, id int, name text, primary key (shop, id));
        create function is_loud(name text) returns boolean language plpgsql immutable as $$
            begin raise log 'checked %', name; return true; end $$;
        alter table item add check (is_loud(name))";
    let mut regions = with_table(&server, table, "").await;
    let long = "é".repeat(40);
    let clipped = format!("{}...", "é".repeat(32));
    for (id, is_in_c, shop, shown) in [(1, true, "a", "a"), (2, false, "b", "b"), (3, true, &long, &clipped)]
    {
        let setting =
            format!("alter database {} set regent.fast_capture = {is_in_c}", regions.region(2).name);
        server.connect("postgres").await.batch_execute(&setting).await.unwrap();
        regions.reconnect(2).await;
        assert_eq!(
            regions.sql(3, &format!("insert into item values ('{shop}', {id}, 'row {id}')")).await,
            ""
        );
        regions.carry(3, 2).await;
        let log = server.log();
        let context = log.rsplit_once(&format!("checked row {id}")).unwrap().1;
        let context = context.split_once("STATEMENT:").map_or(context, |(context, _)| context);
        let row = format!("merging key (shop, id)=({shown}, {id}) into shared table public.item");
        assert!(context.contains(&row) && context.contains(" from region 3 of the union"), "{context}");
        assert_eq!(context.contains("regent.apply_in_sql"), !is_in_c, "{context}");
    }
}
