//! Cron schedules: five crontab fields in a time zone, or `@every <duration>`.

pub use kubus_api::internal::schedule::{Schedule, ScheduleError};
