//! The flags that filter and paginate a list.

use serde::de::DeserializeOwned;
use serde_json::Value;
use stead_api_client::Call;
use stead_sys::escape::ShellWord;

use super::client::Client;
use super::exit::{Failure, Outcome};
use super::output;
use super::output_format::OutputFormat;
use super::request::failed;

// The flags that select one page of a list.
#[derive(Debug, clap::Args)]
pub(super) struct Paging {
    /// Filter expression that results must match
    #[arg(long)]
    filter: Option<String>,
    /// Maximum number of results per page [default: no limit]
    #[arg(long)]
    per_page: Option<String>,
    /// Pagination token printed by the previous page
    #[arg(long)]
    page_token: Option<String>,
}

impl Paging {
    /// Returns the page's JSON, and the token of the next page.
    pub(super) async fn read<T>(
        &self,
        client: &Client,
        list: Call<T>,
        context: &str,
    ) -> Result<(Value, String), Failure> {
        let list = list.with_some("filter", self.filter.as_deref());
        let list = list.with_some("per_page", self.per_page.as_deref());
        let list = list.with_some("next_token", self.page_token.as_deref());
        let response = client.respond(&list).await.map_err(failed(context))?;
        Ok((response.json().map_err(failed(context))?, response.next_token))
    }
}

/// Filter, pagination and output flags of a list
#[derive(Debug, clap::Args)]
pub(super) struct PagedList {
    #[command(flatten)]
    paging: Paging,
    #[command(flatten)]
    format: OutputFormat,
}

impl PagedList {
    /// Prints one page of a list, and the command for the next page.
    pub(super) async fn print<T: DeserializeOwned>(
        &self,
        client: &Client,
        call: Call<T>,
        context: &str,
        describe: impl FnOnce(T) -> String,
    ) -> Outcome {
        let (json, next_token) = self.paging.read(client, call, context).await?;
        self.format.print(json, describe)?;
        if !next_token.is_empty() {
            let text = next_page(&next_token);
            if self.format.is_given() { output::note(text) } else { output::line(text) }
        }
        Ok(0)
    }
}

/// Returns Nomad's note on how to get the page at `token`.
pub(super) fn next_page(token: &str) -> String {
    let words = std::env::args().chain(["-page-token".to_owned(), token.to_owned()]);
    let command: Vec<String> = words.map(|word| ShellWord(&word).to_string()).collect();
    format!("\nResults have been paginated. To get the next page run:\n\n{}", command.join(" "))
}
