//! The flags that filter and paginate a list.

use serde::de::DeserializeOwned;
use stead_api_client::Call;
use stead_sys::escape::ShellWord;

use super::client::Client;
use super::exit::Outcome;
use super::output;
use super::output_format::OutputFormat;
use super::request::failed;

/// Filter, pagination and output flags of a list
#[derive(Debug, clap::Args)]
pub(super) struct PagedList {
    /// Filter expression that results must match
    #[arg(long)]
    filter: Option<String>,
    /// Maximum number of results per page [default: no limit]
    #[arg(long)]
    per_page: Option<String>,
    /// Pagination token printed by the previous page
    #[arg(long)]
    page_token: Option<String>,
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
        let given = [
            ("filter", &self.filter),
            ("per_page", &self.per_page),
            ("next_token", &self.page_token),
        ];
        let query: Vec<(&str, &str)> =
            given.into_iter().filter_map(|(name, value)| Some((name, value.as_deref()?))).collect();
        let response = client.respond(&call.query(&query)).await.map_err(failed(context))?;
        self.format.print(response.json().map_err(failed(context))?, describe)?;
        if !response.next_token.is_empty() {
            let text = next_page(&response.next_token);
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
