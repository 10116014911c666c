//! The mock driver, which needs neither root nor a shim.

use std::time::Duration;

use serde_json::json;

use super::support::{Fixture, within};

#[tokio::test]
async fn mock_exits_after_run_for_with_its_code_and_output() {
    let fixture = Fixture::new("mock-end");
    let config = json!({"run_for": "10ms", "exit_code": 3, "stdout_string": "hi\n"});
    let task = fixture.start("mock_driver", config, fixture.context()).await;
    assert_eq!(within(task.wait()).await.exit_code, 3);
    assert_eq!(fixture.log("stdout"), "hi\n");
    assert!(task.signal(15).is_err());
}

#[tokio::test]
async fn mock_handles_signals_and_start_error() {
    let fixture = Fixture::new("mock-stop");
    let task = fixture.start("mock_driver", json!({}), fixture.context()).await;
    assert!(tokio::time::timeout(Duration::from_millis(20), task.wait()).await.is_err());
    task.signal(15).unwrap();
    assert!(within(task.wait()).await.is_successful());
    let task = fixture.start("mock_driver", json!({"run_for": "1h"}), fixture.context()).await;
    within(task.kill()).await.unwrap();
    assert_eq!(within(task.wait()).await.signal, 9);
    let failure =
        fixture.try_start("mock_driver", json!({"start_error": "no"}), fixture.context()).await;
    assert_eq!(failure.unwrap_err().to_string(), "task web: no");
}
