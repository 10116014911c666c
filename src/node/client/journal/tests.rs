use stead_model::{AllocId, Allocation, Job, TaskGroup};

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
async fn deferred_rows_are_written_with_the_next_transaction_or_on_close() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("client.db");
    let (journal, writer, _) = Journal::open(&path).unwrap();
    let stored = || inspect(&path).unwrap().allocs.len();
    journal.defer(&Entry::Alloc(&row("a"))).unwrap();
    assert_eq!(stored(), 0);
    journal.commit(Vec::new()).await.unwrap();
    journal.defer(&Entry::Alloc(&row("b"))).unwrap();
    assert_eq!(stored(), 1);
    writer.close();
    assert_eq!(stored(), 2);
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

#[test]
fn the_groups_of_a_job_are_stored_once_until_their_last_row_is_gone() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("client.db");
    let of_version = |name: &str, count| {
        let group = |name: &str| TaskGroup { name: name.to_owned(), count, ..TaskGroup::default() };
        let job = Job { task_groups: vec![group("one"), group("two")].into(), ..Job::default() };
        let alloc =
            Allocation { id: name.into(), task_group: name.to_owned(), ..Allocation::default() };
        AllocRow { alloc: Arc::new(alloc.attached(Arc::new(job))), ..AllocRow::default() }
    };
    let count = |rows: &str| -> i64 {
        let query = format!("SELECT count(*) FROM {rows}");
        Connection::open(&path).unwrap().query_row(&query, [], |row| row.get(0)).unwrap()
    };
    let write = |entries: Vec<Entry<'_>>| {
        let (journal, writer, _) = Journal::open(&path).unwrap();
        journal.note(entries).unwrap();
        writer.close();
        let rows = inspect(&path).unwrap().allocs.into_values().map(|(row, _)| row);
        (rows.collect::<Vec<_>>(), count("job_groups"))
    };
    let (one, two, newer) = (of_version("one", 1), of_version("two", 1), of_version("two", 2));
    let stored = write(vec![Entry::Alloc(&one), Entry::Alloc(&two)]);
    assert_eq!(stored, (vec![one.clone(), two], 1));
    assert_eq!(count(r#"alloc WHERE body LIKE '%"two"%'"#), 1);
    assert_eq!(write(vec![Entry::Alloc(&newer)]), (vec![one.clone(), newer.clone()], 2));
    assert_eq!(write(vec![Entry::Forget(&one.alloc.id)]), (vec![newer.clone()], 1));
    Connection::open(&path).unwrap().execute("UPDATE job_groups SET body = 'x'", []).unwrap();
    assert_eq!(*write(Vec::new()).0[0].alloc, newer.alloc.with_own_group());
}
