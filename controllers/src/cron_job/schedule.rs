//! Cron schedules: five crontab fields in a time zone, or `@every <duration>`.

pub use kubus_api::schedule::{Schedule, ScheduleError};
