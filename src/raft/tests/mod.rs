mod resize;
mod storage;
