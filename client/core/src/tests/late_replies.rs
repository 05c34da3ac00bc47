//! Replies to calls that are over, as a member sends them after a pause, leave the connection open.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use crate::{Client, Config, Get};

/// `:status: 200`, a content type, and the status `InvalidArgument` with the text `no`.
const REFUSAL: &[u8] =
    b"\x88\x0f\x10\x10application/grpc\x00\x0bgrpc-status\x013\x00\x0cgrpc-message\x02no";

/// Accepts one connection. Refuses each call on it, and repeats the refusal of the call before.
async fn serve(listener: TcpListener) -> std::io::Result<()> {
    let (mut socket, _) = listener.accept().await?;
    drop(listener);
    socket.set_nodelay(true)?;
    socket.write_all(b"\0\0\0\x04\0\0\0\0\0").await?;
    socket.read_exact(&mut [0; 24]).await?;
    let mut previous = Vec::new();
    loop {
        let mut head = [0; 9];
        socket.read_exact(&mut head).await?;
        let [_, high, low, kind, flags, stream @ ..] = head;
        let mut payload = vec![0; usize::from(u16::from_be_bytes([high, low]))];
        socket.read_exact(&mut payload).await?;
        // DATA with END_STREAM is answered by HEADERS with END_STREAM and END_HEADERS.
        if (kind, flags) == (0, 1) {
            let head = [0, 0, u8::try_from(REFUSAL.len()).unwrap(), 1, 5];
            let refusal = [&head[..], &stream, REFUSAL].concat();
            socket
                .write_all(&[&previous[..], &refusal].concat())
                .await?;
            previous = refusal;
        }
    }
}

#[tokio::test]
async fn late_replies_do_not_add_up() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = listener.local_addr().unwrap().to_string();
    tokio::spawn(serve(listener));
    let client = Client::new(Config::new([endpoint])).unwrap();
    for number in 0..1100 {
        let error = client.get(Get::key("a")).await.unwrap_err();
        assert!(error.server_kind().is_some(), "{number}: {error:?}");
    }
}
