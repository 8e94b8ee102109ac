//! The end of work on PostgreSQL. The work ends by itself, panics, or is given up because it shows no sign of
//! progress.

use crate::tasks::work::Work;
use std::future::Future;
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;

/// How long work that is given up may take to notice it.
const NOTICE: Duration = Duration::from_secs(1);

/// Waits until the work ends or panics, or gives it up after `patience` without a sign of progress.
pub(crate) async fn task_result(
    work: Work,
    patience: Duration,
    doing: impl Future<Output = Result<(), String>> + Send + 'static,
) -> Result<(), String> {
    let mut task = AbortOnDropHandle::new(tokio::spawn(work.clone().carry_out(doing)));
    let ended = loop {
        match tokio::time::timeout(patience.saturating_sub(work.silent()), &mut task).await {
            Ok(ended) => break ended,
            Err(_) if work.silent() < patience => {}
            Err(_) => {
                task.abort();
                // Work that blocks its thread does not notice it. Such work counts as under way until it
                // does.
                match tokio::time::timeout(NOTICE, &mut task).await {
                    Ok(ended) => break ended,
                    Err(_) => return Err(given_up(patience)),
                }
            }
        }
    };
    match ended {
        Ok(result) => result,
        Err(error) if error.is_cancelled() => Err(given_up(patience)),
        Err(_) => Err(defect()),
    }
}

fn given_up(patience: Duration) -> String {
    format!("given up and ended after {} without a sign of progress", humantime::format_duration(patience))
}

/// The log already has the place and the text of the panic. Developers need them, operators do not.
fn defect() -> String {
    tracing::error!("the defect above has ended a task on PostgreSQL; the agent tries the task again");
    "ended by a defect of regent-agent: please report the line of its log that names the defect".to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio_util::task::TaskTracker;

    const LONG: Duration = Duration::from_secs(600);

    fn tracker() -> TaskTracker {
        let under_way = TaskTracker::new();
        under_way.close();
        under_way
    }

    #[tokio::test]
    async fn a_panic_is_a_failure_in_plain_words() {
        let under_way = tracker();
        let why = task_result(Work::new(&under_way), LONG, async { panic!("on purpose") }).await.unwrap_err();
        assert_eq!(
            why,
            "ended by a defect of regent-agent: please report the line of its log that names the defect"
        );
        assert!(under_way.is_empty());
    }

    #[tokio::test]
    async fn what_ends_by_itself_says_how() {
        let under_way = tracker();
        assert_eq!(task_result(Work::new(&under_way), LONG, async { Ok(()) }).await, Ok(()));
        let failed = task_result(Work::new(&under_way), LONG, async { Err("no room".to_owned()) }).await;
        assert_eq!(failed, Err("no room".to_owned()));
    }

    #[tokio::test]
    async fn only_silence_is_given_up() {
        let under_way = tracker();
        let silent =
            task_result(Work::new(&under_way), Duration::from_millis(30), std::future::pending()).await;
        assert_eq!(silent, Err("given up and ended after 30ms without a sign of progress".to_owned()));
        under_way.wait().await;
    }

    #[tokio::test]
    async fn signs_keep_it_going_for_as_long_as_they_come() {
        let under_way = tracker();
        let work = Work::new(&under_way);
        let patience = Duration::from_secs(3); // longer than a busy machine stalls
        let goes_on = async move {
            let begin = std::time::Instant::now();
            while begin.elapsed() < 2 * patience {
                crate::tasks::work::goes_on();
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            Ok(())
        };
        assert_eq!(task_result(work, patience, goes_on).await, Ok(()));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn what_cannot_be_ended_counts_as_under_way_until_it_has_ended() {
        let under_way = tracker();
        let (end, ended) = std::sync::mpsc::channel::<()>();
        let blocks = async move {
            let _ = ended.recv();
            Ok(())
        };
        task_result(Work::new(&under_way), Duration::from_millis(30), blocks).await.unwrap_err();
        assert!(!under_way.is_empty());
        drop(end);
        under_way.wait().await;
    }
}
