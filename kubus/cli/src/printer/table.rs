//! Prints the server's Tables as kubectl does.
//! <https://kubernetes.io/docs/reference/using-api/api-concepts/#receiving-resources-as-tables>

use super::full_name;
use super::tabwriter::TabWriter;
use crate::describe::text;
use jiff::Timestamp;
use kubus_proto::KindRow;
use kubus_proto::table::table;
use serde_json::{Value, json};

/// Which columns a table has beside the server's.
#[derive(Clone, Debug, Default)]
pub struct TableOptions {
    /// Columns that only `-o wide` shows.
    pub wide: bool,
    /// A column with the namespace in front.
    pub namespace: bool,
    /// The kind in front of the name.
    pub kind: bool,
    /// A column with all labels.
    pub labels: bool,
    /// Columns with one label each.
    pub label_columns: Vec<String>,
    /// No line with headers.
    pub no_headers: bool,
    /// A leading column with the watch event type.
    pub events: bool,
}

/// Prints the rows of one kind, headers once, and keeps the columns of later rows where they are.
pub struct TablePrinter {
    options: TableOptions,
    row: &'static KindRow,
    writer: TabWriter,
    headers_done: bool,
    event: String,
}

impl TablePrinter {
    /// A printer of rows of one kind.
    pub fn new(row: &'static KindRow, options: TableOptions) -> Self {
        Self { headers_done: options.no_headers, options, row, writer: TabWriter::for_tables(), event: String::new() }
    }

    /// Sets the watch event type of the rows that are added next.
    pub fn set_event(&mut self, event: &str) {
        event.clone_into(&mut self.event);
    }

    /// Adds the rows of a Table.
    pub fn add(&mut self, table: &Value) {
        let rows = table["rows"].as_array().map(Vec::as_slice).unwrap_or_default();
        let columns = table["columnDefinitions"].as_array().map(Vec::as_slice).unwrap_or_default();
        let shown: Vec<usize> = (0..columns.len())
            .filter(|i| self.options.wide || columns[*i]["priority"].as_i64().unwrap_or(0) == 0)
            .collect();
        if rows.is_empty() {
            return;
        }
        if !self.headers_done {
            self.headers_done = true;
            let mut headers: Vec<String> = Vec::new();
            headers.extend(self.options.events.then(|| "EVENT".to_owned()));
            headers.extend(self.options.namespace.then(|| "NAMESPACE".to_owned()));
            headers.extend(shown.iter().map(|i| text(&columns[*i]["name"]).to_uppercase()));
            let label = |key: &String| key.rsplit('/').next().unwrap_or(key).to_uppercase();
            headers.extend(self.options.label_columns.iter().map(label));
            headers.extend(self.options.labels.then(|| "LABELS".to_owned()));
            self.write(&headers);
        }
        for row in rows {
            let metadata = &row["object"]["metadata"];
            let mut cells: Vec<String> = Vec::new();
            cells.extend(self.options.events.then(|| self.event.clone()));
            cells.extend(self.options.namespace.then(|| text(&metadata["namespace"])));
            for i in &shown {
                let cell = cell_text(&row["cells"][*i]);
                let named = self.options.kind && columns[*i]["format"] == "name";
                cells.push(if named { full_name(self.row, &cell) } else { cell });
            }
            let labels = metadata["labels"].as_object();
            for key in &self.options.label_columns {
                cells.push(labels.and_then(|l| l.get(key)).map(text).unwrap_or_default());
            }
            if self.options.labels {
                let mut pairs: Vec<String> =
                    labels.into_iter().flatten().map(|(k, v)| format!("{k}={}", text(v))).collect();
                pairs.sort();
                cells.push(if pairs.is_empty() { "<none>".to_owned() } else { pairs.join(",") });
            }
            self.write(&cells);
        }
    }

    /// What was added, aligned.
    pub fn flush(&mut self) -> String {
        self.writer.flush()
    }

    fn write(&mut self, cells: &[String]) {
        self.writer.write(&format!("{}\n", cells.join("\t")));
    }
}

/// Builds a Table for objects that arrive without one, such as watch events. For a custom resource, `row` must come
/// from the API server, which knows the printer columns.
pub fn table_of(row: &KindRow, objects: &[Value], now: Timestamp) -> Value {
    let rows = objects.iter().map(|object| (row.cells_of(object, now), object.clone())).collect();
    table(row.columns, rows, "", json!({}))
}

/// A cell on one line: text after a line break is cut off, as in kubectl.
fn cell_text(value: &Value) -> String {
    let text = text(value);
    match text.find(['\n', '\r', '\u{c}']) {
        Some(at) => format!("{}...", text[..at].replace('\t', " ")),
        None => text.replace('\t', " "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::kinds::{deployment, pod};

    fn pods() -> Value {
        let columns = pod::ROW.columns;
        let object =
            |name: &str, labels: Value| json!({"metadata": {"name": name, "namespace": "default", "labels": labels}});
        let cells = |name: &str, ready: &str| {
            ["x", ready, "Running", "0", "17h", "10.1.0.8", "n1", "<none>", "<none>"]
                .iter()
                .enumerate()
                .map(|(i, c)| json!(if i == 0 { name } else { c }))
                .collect()
        };
        table(
            columns,
            vec![
                (cells("board-m2xqc", "1/1"), object("board-m2xqc", json!({"run": "board"}))),
                (cells("board-single", "0/1"), object("board-single", json!(null))),
            ],
            "1",
            json!({}),
        )
    }

    fn printed(options: TableOptions) -> String {
        let mut printer = TablePrinter::new(&pod::ROW, options);
        printer.add(&pods());
        printer.flush()
    }

    #[test]
    fn tables_look_like_kubectls() {
        let plain = TableOptions::default();
        for (options, expected) in [
            (
                plain.clone(),
                "NAME           READY   STATUS    RESTARTS   AGE\n\
                 board-m2xqc    1/1     Running   0          17h\n\
                 board-single   0/1     Running   0          17h\n",
            ),
            (
                TableOptions { labels: true, no_headers: true, ..plain.clone() },
                "board-m2xqc    1/1   Running   0     17h   run=board\n\
                 board-single   0/1   Running   0     17h   <none>\n",
            ),
            (
                TableOptions { label_columns: vec!["run".into(), "x/env".into()], ..plain.clone() },
                "NAME           READY   STATUS    RESTARTS   AGE   RUN     ENV\n\
                 board-m2xqc    1/1     Running   0          17h   board   \n\
                 board-single   0/1     Running   0          17h           \n",
            ),
            (
                TableOptions { wide: true, namespace: true, kind: true, no_headers: true, ..plain.clone() },
                "default   pod/board-m2xqc    1/1   Running   0     17h   10.1.0.8   n1    <none>   <none>\n\
                 default   pod/board-single   0/1   Running   0     17h   10.1.0.8   n1    <none>   <none>\n",
            ),
        ] {
            assert_eq!(printed(options.clone()), expected, "{options:?}");
        }
    }

    #[test]
    fn rows_of_changes_have_the_same_columns() {
        let mut printer = TablePrinter::new(&deployment::ROW, TableOptions::default());
        let now = "2022-09-28T09:17:09Z".parse().expect("time");
        let object = json!({
            "metadata": {"name": "notice-board-web", "creationTimestamp": "2022-09-27T09:17:09Z"},
            "spec": {"replicas": 2},
            "status": {"readyReplicas": 2, "updatedReplicas": 2, "availableReplicas": 2},
        });
        printer.add(&table_of(&deployment::ROW, &[object], now));
        let expected = "NAME               READY   UP-TO-DATE   AVAILABLE   AGE\n\
                        notice-board-web   2/2     2            2           24h\n";
        assert_eq!(printer.flush(), expected);
    }
}
