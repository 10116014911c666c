create database wiki;
create database notes;
