use stead_model::{AllocId, Allocation, Job};

use super::*;

fn row(id: &str) -> AllocRow {
    let alloc = Allocation {
        id: id.into(),
        job: Some(Arc::new(Job { id: "web".to_owned(), ..Job::default() })),
        ..Allocation::default()
    };
    AllocRow { alloc: Arc::new(alloc), ..AllocRow::default() }
}

#[tokio::test]
async fn committed_rows_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("client.db");
    let (journal, writer, recovered) = Journal::open(&path).unwrap();
    assert!(recovered.allocs.is_empty());
    let (a, b, task) = (row("a"), row("b"), TaskRow::default());
    let id = AllocId::from("a");
    let entries = vec![Entry::Alloc(&a), Entry::Alloc(&b), Entry::Task(&id, "main", &task)];
    journal.commit(entries).await.unwrap();
    let mut later = task.clone();
    later.state.restarts = 3;
    journal.note(vec![Entry::Task(&id, "main", &later)]).unwrap();
    journal.commit(vec![Entry::Forget(&"b".into())]).await.unwrap();
    writer.close();
    assert!(matches!(journal.note(vec![]), Err(JournalError::Closed)));
    let (_, _writer, recovered) = Journal::open(&path).unwrap();
    assert_eq!(recovered.allocs.keys().collect::<Vec<_>>(), [&id]);
    let (found, tasks) = &recovered.allocs[&id];
    assert_eq!((found, &tasks["main"]), (&a, &later));
}

#[tokio::test]
async fn queued_rows_are_flushed_on_close() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("client.db");
    let (journal, writer, _) = Journal::open(&path).unwrap();
    journal.note(vec![Entry::Alloc(&row("a"))]).unwrap();
    drop(writer);
    let (_, _writer, recovered) = Journal::open(&path).unwrap();
    assert_eq!(recovered.allocs.len(), 1);
}

#[tokio::test]
async fn deleting_an_allocation_deletes_its_pending_task_rows() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("client.db");
    let (journal, writer, _) = Journal::open(&path).unwrap();
    let (a, id) = (row("a"), AllocId::from("a"));
    let task = TaskRow::default();
    journal.note(vec![Entry::Alloc(&a), Entry::Task(&id, "main", &task)]).unwrap();
    journal.commit(vec![Entry::Forget(&id)]).await.unwrap();
    writer.close();
    let tasks: i64 = Connection::open(&path)
        .unwrap()
        .query_row("SELECT count(*) FROM task", [], |row| row.get(0))
        .unwrap();
    assert_eq!(tasks, 0);
}

#[test]
fn corrupt_rows_are_reported_and_the_rest_is_loaded() {
    let mut recovered = Recovered::default();
    recovered.add_alloc("a", "{");
    recovered.add_alloc("b", &serde_json::to_string(&row("other")).unwrap());
    recovered.add_alloc("c", &serde_json::to_string(&row("c")).unwrap());
    assert_eq!(recovered.damaged.len(), 2);
    assert_eq!(recovered.allocs.len(), 1);
}

#[tokio::test]
async fn records_survive_a_restart_and_are_listed_by_kind() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("client.db");
    let (journal, writer, _) = Journal::open(&path).unwrap();
    journal.note_record("volume", "a", &1).unwrap();
    journal.put_record("volume", "b", &2).await.unwrap();
    journal.put_record("volumes", "c", &3).await.unwrap();
    journal.remove_record("volume", "b").await.unwrap();
    assert_eq!(journal.record::<u8>("volume", "b"), None);
    writer.close();
    let (journal, _writer, _) = Journal::open(&path).unwrap();
    assert_eq!(journal.records::<u8>("volume"), [("a".to_owned(), 1)].into());
    assert_eq!(journal.record::<u8>("volumes", "c"), Some(3));
}
