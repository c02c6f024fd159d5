//! The table as `kubus status` prints it.

use crate::link::Reach;
use crate::table::{Fitness, Pressure, Row, Table};

impl Table {
    /// An empty line, a heading, and one line for each member. A single member has no links, and so no table.
    pub fn lines(&self) -> Vec<String> {
        if self.members.len() < 2 {
            return Vec::new();
        }
        let line = |[id, score, state]: [&str; 3], links: Vec<String>| {
            let links: Vec<String> = links.iter().map(|link| format!("{link:<16}")).collect();
            format!("{id:<6} {score:<7} {state:<22} {}", links.join(" ")).trim_end().to_owned()
        };
        let heading = line(["FROM", "SCORE", "STATE"], self.members.iter().map(|id| format!("TO {id}")).collect());
        let mut lines = vec![String::new(), heading];
        for &id in &self.members {
            let row = self.rows.get(&id);
            let score = row.map_or("-".to_owned(), |row| format!("{:.1}", f64::from(row.score_percent) / 100.0));
            let state = match row {
                Some(row) => state(row),
                None if self.is_ready(id).is_some() => "Unreachable".to_owned(),
                None => "Unknown".to_owned(),
            };
            let links = self.members.iter().map(|to| self.describe_link(id, *to)).collect();
            lines.push(line([&id.to_string(), &score, &state], links));
        }
        lines
    }

    fn describe_link(&self, from: u64, to: u64) -> String {
        let Some(link) = self.link(from, to) else { return "-".to_owned() };
        match link.reach {
            Reach::Absent => "absent".to_owned(),
            Reach::Silent => "silent".to_owned(),
            Reach::Responds if self.link_fitness(from, to) == Fitness::Good => format!("{}ms", link.round_trip_ms),
            Reach::Responds => format!("{}ms,lossy", link.round_trip_ms),
        }
    }
}

fn state(row: &Row) -> String {
    let mut words = vec![if row.is_ready { "Ready" } else { "NotReady" }];
    for (applies, word) in
        [(row.is_starved, "Starved"), (row.is_disk_stalled, "DiskStalled"), (row.pressure > Pressure::None, "DiskFull")]
    {
        if applies {
            words.push(word);
        }
    }
    words.join(",")
}
